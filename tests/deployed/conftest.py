import json
import os

import pytest
from lab import DEPLOY, HOST, S3, TOOLS, XCRON, listening, publish, sh
from launcher import Process


@pytest.fixture(scope="session", autouse=True)
def bridge():
    assert os.getpid() == 1, "run scripts/deployed.sh"
    sh(f"""mount -t tmpfs none /run; install -m 644 /dev/null /run/hosts; mount --bind /run/hosts /etc/hosts; ip link set lo up
        ip link add lab address 02:00:00:00:00:01 type bridge; ip addr add {HOST}/24 dev lab; ip link set lab up""")
    publish([])


@pytest.fixture
def spawn(tmp_path, monkeypatch):
    """Starts processes that end with the test. Their logs stay in its directory."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("HOME", str(tmp_path))
    started = []

    def spawn(name, line, **variables):
        command = ["bash", "-ec", line] if isinstance(line, str) else line
        started.append(Process(command, tmp_path / f"{name}.log", env=os.environ | variables))
        return started[-1]

    yield spawn
    for process in reversed(started):
        process.stop()


@pytest.fixture
def bucket(spawn):
    keys = {"MINIO_ROOT_USER": S3["AWS_ACCESS_KEY_ID"], "MINIO_ROOT_PASSWORD": S3["AWS_SECRET_ACCESS_KEY"]}
    spawn("minio", f"mkdir -p s3/backups; exec minio server s3 --address {HOST}:9900", MINIO_UPDATE="off", MINIO_BROWSER="off", **keys)
    listening(HOST, 9900)
    return "s3://backups/xcron"


@pytest.fixture(scope="session")
def image(tmp_path_factory):
    """The Dockerfile's last stage, around the program under test: its files and its configuration."""
    work = tmp_path_factory.mktemp("image")
    (work / "storage").write_text(f'[storage]\ndriver = "overlay"\ngraphroot = "{work}/graph"\nrunroot = "/run/image"')
    (work / "engine").write_text('[engine]\ncgroup_manager = "cgroupfs"\nevents_logger = "file"\npull_policy = "never"')
    os.environ.update(CONTAINERS_STORAGE_CONF=f"{work}/storage", CONTAINERS_CONF=f"{work}/engine")
    sh(f"""cd {work}; tar -C {TOOLS}/debian/ -c . | podman import - debian:bookworm-slim
        install -D {XCRON} context/build/target/optimized/xcron; install -D {{{TOOLS}/debian,context}}/etc/ssl/certs/ca-certificates.crt
        {{ echo FROM scratch AS build; echo COPY . /; sed -n '/^FROM debian/,$p' {DEPLOY}/Dockerfile; }} >Dockerfile
        buildah build --pull-never --isolation chroot --format docker -f Dockerfile -t xcron context""")
    files = sh("buildah mount $(buildah from --pull-never --dns none xcron)").strip()
    sh(f"cd {files}; mkdir -p etc/xcron run/secrets; touch etc/hosts; echo 'hosts: files' >etc/nsswitch.conf")
    return files, json.loads(sh("buildah inspect --type image xcron"))["Docker"]["config"]
