"""The image, Compose, the plain manifest and the Helm chart."""

import json
import os
import re
import shlex
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from lab import (
    DEPLOY,
    HOST,
    S3,
    XCRON,
    check_restored,
    eventually,
    publish,
    sh,
    three_stories,
    write_before_disaster,
)
from pods import MISSING_IMAGE, Container, Pods, secret, volume


def test_the_usage_of_the_image_works(image, spawn):
    node = Container(image, {}, {"/var/lib/xcron": volume("data")})
    spawn("node", node.command(None, re.search(r"docker run .* (serve .*)", (DEPLOY / "Dockerfile").read_text())[1].split()))
    eventually(lambda: node.run(image[1]["Healthcheck"]["Test"][1]))
    assert "clearing" in node.run(f"xcron task create --id clearing --after 1h --job-timeout 2h --to http://{HOST}/")


def test_compose(image, spawn):
    services = json.loads(sh(f"CLUSTER_SECRET=x docker-compose -f {DEPLOY}/compose.yaml config --format json"))["services"]
    keys, nodes = volume("keys", {"cluster": os.urandom(32).hex()}), {}
    for name, service in services.items():
        nodes[name] = Container(image, service.get("environment", {}), {"/var/lib/xcron": volume(name), "/run/secrets": keys})
        spawn(name, nodes[name].command(None, service["command"]))
    publish([(node.address, name) for name, node in nodes.items()])
    nodes["node1"].run("xcron cluster init")
    eventually(lambda: nodes["node2"].run("xcron check"))
    three_stories(nodes["node2"].run)


@pytest.fixture
def pods(image, spawn):
    sh("""openssl genrsa -out sa.key 2048; echo test,admin,1,system:masters >tokens.csv
        kubectl config set-cluster t --server https://127.0.0.1:6443 --insecure-skip-tls-verify
        kubectl config set-credentials t --token test; kubectl config set-context t --cluster t --user t; kubectl config use-context t""")
    spawn("etcd", "etcd --data-dir etcd --unsafe-no-fsync")
    spawn("api", """kube-apiserver --etcd-servers http://127.0.0.1:2379 --cert-dir certs --bind-address 127.0.0.1 \
        --advertise-address 127.0.0.1 --endpoint-reconciler-type none --token-auth-file tokens.csv --service-cluster-ip-range 10.96.0.0/24 \
        --service-account-key-file sa.key --service-account-signing-key-file sa.key --service-account-issuer https://localhost""")
    eventually(lambda: sh("kubectl get --raw /readyz; kubectl label ns default pod-security.kubernetes.io/enforce=restricted"))
    spawn("controllers", """kube-controller-manager --kubeconfig .kube/config --leader-elect=false --secure-port 0 --flex-volume-plugin-dir $PWD/flex \
        --controllers statefulset,serviceaccount,disruption,job,deployment,replicaset,garbagecollector,pvc-protection""")
    pods, stop = Pods(image, spawn), threading.Event()
    with ThreadPoolExecutor() as pool:
        following = pool.submit(pods.follow, stop)
        yield pods
        stop.set()
        following.result()


def test_the_plain_manifest(pods):
    manual = (DEPLOY / "../../doc/operate/kubernetes.md").read_text()
    sh("""NEW='openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes'
        $NEW -subj /CN=ca -addext keyUsage=critical,keyCertSign -keyout ca.key -out ca.crt
        $NEW -subj /CN=xcron -keyout tls.key -out tls.crt -CA ca.crt -CAkey ca.key -addext basicConstraints=CA:FALSE \
            -addext subjectAltName=DNS:localhost,DNS:xcron.default.svc""")
    sh(f'xcron() {{ {XCRON} "$@"; }}' + re.search(r"(?s)## Your own secrets.*?```sh(.*?)```", manual)[1])
    sh(f"""sed 's/TARGETS, value: ""/TARGETS, value: {HOST}/' {DEPLOY}/kubernetes.yaml | kubectl apply --validate=strict -f - -f {DEPLOY}/kubernetes-backup.yaml""")
    eventually(lambda: all(pods[f"xcron-{number}"].passes("livenessProbe") for number in range(3)))
    pods["xcron-0"].run("xcron cluster init")
    three_stories(pods["xcron-0"].run, secret("xcron-tls")["ca.crt"])


def test_the_chart_from_its_installation_to_a_restore(bucket, pods):
    def run(line):
        return pods["xcron-0"].run(line)

    sh("kubectl create secret generic s3 " + shlex.join(f"--from-literal={name}={value}" for name, value in S3.items()))
    sh(f"{XCRON} key generate >backup.key; kubectl create secret generic xcron-backup-key --from-file=backup.key")
    backup = f"backup.location={bucket},backup.credentials=s3,backup.keySecret=xcron-backup-key"
    chart = f"xcron {DEPLOY}/chart --wait --set 'allowTargets={{{HOST}}},{backup}'"
    sh(f"helm install {chart} --set replicas=4")
    keys, tls = secret("xcron"), secret("xcron-tls")
    eventually(lambda: run("xcron check"))
    three_stories(run, tls["ca.crt"])

    last = pods["xcron-3"]
    sh(f"kubectl delete secret xcron-tls; helm upgrade {chart}")
    assert re.search("left .* xcron-3", run("xcron cluster status")) and last.starts <= 2
    assert (secret("xcron"), secret("xcron-tls")["ca.crt"]) == (keys, tls["ca.crt"])
    eventually(lambda: run("xcron check"))

    node = pods["xcron-0"]
    sh(f"kubectl delete statefulset xcron --cascade=orphan; helm upgrade {chart} --set storage.size=50Gi")
    assert pods["xcron-0"] is node

    write_before_disaster(run, lambda: pods["xcron-backup"].run(f"xcron backup verify {bucket} --key-file /etc/xcron/backup.key"))
    restore = f"{chart} --set restore.location={bucket}"
    assert "nothing would be restored" in sh(f"! helm upgrade {restore} 2>&1")
    assert "needs empty volumes" in sh(f"helm uninstall xcron; ! helm install {restore} 2>&1")
    sh("kubectl delete pvc --all")
    eventually(lambda: not pods.running)
    sh(f"rm -r data-xcron-*; helm install {restore} --wait-for-jobs")
    check_restored(run)
    assert "has not restored it again" in sh(f"helm upgrade {restore}")
    assert "nothing would be restored" in sh(f"! helm upgrade {restore} --set restore.until=2100-01-01T00:00:00Z 2>&1")


def test_an_upgrade_finishes_a_failed_installation_but_makes_no_second_cluster(pods: Pods) -> None:
    sh("kubectl create priorityclass timers --value 1000")
    upgrade = f"""helm upgrade --install xcron {DEPLOY}/chart --set-string env.XCRON_GROUPS=4 \
        --set backup.location=none,zoneLabel=topology.kubernetes.io/zone,priorityClassName=timers,podAnnotations.team=shop"""
    for _ in range(2):
        sh(f"! {upgrade} --set image={MISSING_IMAGE} --wait --timeout 10s")
    sh(f"{upgrade} --wait --wait-for-jobs")
    eventually(lambda: "any one of its zones: zone-0, zone-1, zone-2" in pods["xcron-0"].run("xcron cluster status"))
    assert sh("kubectl get pod xcron-0 -o 'jsonpath={.spec.priority} {.metadata.annotations.team}'") == "1000 shop"

    sh("kubectl delete statefulset xcron; kubectl delete pvc --all")
    eventually(lambda: all("subdomain" not in pod.spec for pod in list(pods.running.values())))
    sh("rm -r data-xcron-*")
    for _ in range(2):
        assert "initialises no cluster" in sh(upgrade)
    sh("helm rollback xcron 3; kubectl wait --for condition=complete --timeout 2m job/xcron-found-3")
    eventually(lambda: "waiting for a cluster" in pods["xcron-0"].run("! xcron check"))


@pytest.mark.parametrize("values", ["restore.history=a", "restore.rehearsal=true", "restore.until=x", "found=false,restore.location=s3://a"])
def test_a_restore_value_without_effect_is_refused(values: str) -> None:
    assert "restore" in sh(f"! helm template xcron {DEPLOY}/chart --set backup.location=none,{values} 2>&1")


@pytest.mark.parametrize("values, missing", [("replicas=3", "backup.location"), ("backup.location=s3://a", "backup.keySecret")])
def test_the_chart_needs_a_choice_of_backup_and_of_its_key(values: str, missing: str) -> None:
    assert missing in sh(f"! helm template xcron {DEPLOY}/chart --set {values} 2>&1")


def test_a_chart_that_cannot_see_the_secrets_makes_none():
    rendered = sh(f"helm template xcron {DEPLOY}/chart --set backup.location=none,monitoring.enabled=true --set-file monitoring.rules={DEPLOY}/alerts.yml")
    assert "XcronBackupLags" in rendered and "kind: Secret" not in rendered
