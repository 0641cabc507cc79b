"""The Debian package and its units, on machines that boot systemd."""

import json
import os
import time
from collections.abc import Callable
from pathlib import Path

import pytest
from lab import (
    HOST,
    ROOT,
    S3,
    TOOLS,
    check_restored,
    eventually,
    network,
    publish,
    sh,
    three_stories,
    write_before_disaster,
)

# These only track processes.
CGROUPS = [path for path in map(Path, ["/sys/fs/cgroup", "/sys/fs/cgroup/systemd", "/sys/fs/cgroup/unified"]) if (path / "cgroup.procs").exists()]


@pytest.fixture(scope="module")
def package():
    sh(f"HOST_GLIBC=1 {ROOT}/scripts/release.sh")
    return next((ROOT / "target/dist").glob("*.deb"))


class Machine:
    def __init__(self, spawn, package):
        self.address, self.namespace = network()
        self.cgroups = " ".join(f"{path}/xcron-test-{self.address}" for path in CGROUPS)
        sh(f"cp -a {TOOLS}/debian/ {self.address}; cp {package} {self.address}/opt; echo 'hosts: files' >{self.address}/etc/nsswitch.conf")
        self.process = spawn(self.address, f"""for own in {self.cgroups}; do mkdir -p $own; echo $$ >$own/cgroup.procs; done
            exec systemd-nspawn -D {self.address} --boot --register=no --keep-unit --network-namespace-path={self.namespace} \
                --bind-ro /run/hosts:/etc/hosts --link-journal=no --resolv-conf=off --console=read-only""")
        eventually(lambda: self.run("systemctl is-active multi-user.target"))

    def run(self, line, **options):
        init = sh(f"pgrep -x -P {self.process.pid} systemd").strip()
        return sh(line, "nsenter", "-t", init, "-a", env={"HOME": "/root", "PATH": os.defpath + ":/usr/sbin", **S3}, **options)

    def stop(self):
        if self.process.poll() is None:
            self.process.stop()
            sh(f"find {self.cgroups} -depth -type d -delete")


@pytest.fixture
def boot(spawn, package):
    machines = []

    def boot(count):
        machines.extend(Machine(spawn, package) for _ in range(count))
        publish([(machine.address, f"node{number}") for number, machine in enumerate(machines[-count:], 1)])
        for machine in machines[-count:]:
            machine.run("apt-get install -y /opt/xcron_*.deb")
        return machines[-count:]

    yield boot
    for machine in machines:
        machine.stop()


def test_a_single_node_and_its_daily_backup_work_as_shipped(boot):
    (machine,) = boot(1)
    machine.run("systemctl enable --now xcron; timeout 60 systemctl start xcron-backup")
    assert "verified" in machine.run("xcron backup verify /var/lib/xcron-backups/*")


def test_three_commands_and_the_loss_of_all_machines(bucket, boot):
    first, *others = boot(3)
    began = time.monotonic()
    first.run("xcron key generate >backup.key")
    first.run(f"xcron setup node1 node2 node3 --allow-targets {HOST} --backup {bucket} --backup-key-file backup.key")
    kept = first.run("cat /etc/xcron/join.json")
    for machine in others:
        machine.run("xcron join -", input=kept)
    eventually(lambda: first.run("xcron check"))
    print(f"a secure cluster after {time.monotonic() - began:.0f} s")
    three_stories(others[0].run, first.run("cat /etc/xcron/ca.pem"))
    backup = f"{bucket} --key-file /etc/xcron/backup.key"
    write_before_disaster(first.run, lambda: first.run(f"xcron backup verify {backup}"))
    for machine in first, *others:
        machine.stop()

    for machine in boot(3):
        machine.run("xcron join -", input=kept)
    machine.run((ROOT / "doc/operate/backup.md").read_text().split("## Restore\n")[1].split("```sh")[1].split("```")[0])
    machine.run("systemctl enable --now xcron-follow")
    check_restored(machine.run)
    machine.run("xcron task delete last")
    eventually(lambda: "(1 pending)" in machine.run(f"xcron backup verify {backup}"))


def test_a_failed_join_is_repeated_and_a_dead_machine_is_replaced(boot: Callable[[int], list[Machine]]) -> None:
    first, second, third, fourth = boot(4)
    first.run("xcron setup node1 node2 node3 --backup none")
    kept = first.run("cat /etc/xcron/join.json")
    rule = f"nsenter --net={second.namespace} ip rule"
    sh(f"{rule} add ipproto udp blackhole")
    assert "could not join" in second.run("! xcron join - 2>&1", input=kept)
    sh(f"{rule} del ipproto udp blackhole")
    for machine in second, third, third:
        machine.run("xcron join -", input=kept)
    assert "reading /etc/xcron/node.toml" in third.run("xcron doctor")

    first.stop()
    fourth.run("xcron join - --host node4 --replace node1", input=second.run("xcron setup --print-join-file"))
    eventually(lambda: fourth.run("xcron check"))
    eventually(lambda: json.loads(fourth.run("xcron setup --print-join-file"))["hosts"] == ["node2", "node3", "node4"])
