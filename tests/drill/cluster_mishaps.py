"""Mishaps of xcron itself, in real time. A price stands in for the clearing at 01:00, and its deadline is shorter."""

import os
import shutil
import ssl
import subprocess
import sys
import time
from pathlib import Path

from machines import Machine, require
from outside import Chat, NameServer, Reply
from scenes import ROOT, FiveNodes, Installed, ThreeNodes

CERTIFICATES = ROOT / "tests/certificates"
MIB = 1 << 20


class TrustingTestAuthority(Installed):
    def prepare(self, first: Machine) -> None:
        first.environment["XCRON_FIRE_CA_FILE"] = str(CERTIFICATES / "ca.pem")


class SmallDisk(Installed):
    """Needs root, to mount the disk."""

    def prepare(self, first: Machine) -> None:
        first.data.mkdir()
        subprocess.run(
            ["mount", "-t", "tmpfs", "-o", "size=1g", "tmpfs", first.data], check=True
        )
        self.cleanup.callback(
            lambda: subprocess.run(["umount", "--lazy", first.data], check=True)
        )


class OwnNameServer(Installed):
    """Needs root, to give the node a resolv.conf of its own."""

    ALLOWED_TARGETS = "127.0.0.1,shop.example"

    def prepare(self, first: Machine) -> None:
        self.dns = NameServer(first.host, self.cleanup)
        (first.home / "resolv.conf").write_text(f"nameserver {first.host}\n")
        script = 'mount --bind resolv.conf /etc/resolv.conf && exec "$@"'
        first.wrapper = ["unshare", "--mount", "sh", "-c", script, "sh"]


def serve_certificate(scene: Installed, certificate: Path) -> None:
    scene.shop.stop()
    scene.shop.tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    scene.shop.tls.load_cert_chain(certificate, CERTIFICATES / "node.key")
    scene.shop.start()


def receivers_certificate_expires(scene: TrustingTestAuthority) -> None:
    serve_certificate(scene, CERTIFICATES / "expired.pem")
    scene.change_price("--after 1s")
    scene.within(2, lambda: scene.message_with("overdue", "expired"))

    serve_certificate(scene, CERTIFICATES / "node.pem")


def node_is_dead(scene: ThreeNodes) -> None:
    scene.nodes[2].power_off()
    scene.change_price("--after 1m")
    scene.within(12, lambda: scene.message_with("2 of 3 replicas", "Open: 1 incident"))
    scene.require_work_done()

    scene.nodes[2].start_node()


def majority_is_lost(scene: ThreeNodes) -> None:
    scene.change_price("--after 30s")
    for node in scene.nodes[1:]:
        node.power_off()
    scene.within(2, lambda: scene.message_with("lost its majority", "1 of 3"))

    for node in scene.nodes[1:]:
        node.start_node()
    scene.hears("has a majority again")


def cluster_is_down(scene: Installed) -> None:
    """Minutes stand in for the days."""
    scene.change_price("--after 30s")
    scene.nodes[0].power_off()
    scene.watchdog_falls_silent()

    scene.nodes[0].start_node()
    scene.nodes[0].start_follower()
    scene.within(2, lambda: scene.message_with("price-0-v7"))


def disk_fills(scene: SmallDisk) -> None:
    filler = scene.nodes[0].data / "filler"
    with filler.open("wb") as file:
        os.posix_fallocate(file.fileno(), 0, shutil.disk_usage(filler).free - 280 * MIB)
    scene.hears("The disk is filling")

    filler.unlink()


def own_certificate_expires(scene: Installed) -> None:
    node = scene.nodes[0]
    to_request = (
        "openssl x509 -x509toreq -copy_extensions copy -in node.pem -signkey node.key"
    )
    sign = "openssl x509 -req -copy_extensions copy -CA ca.pem -CAkey authority.key -days 0"
    request = subprocess.check_output(to_request.split(), cwd=node.etc, text=True)
    node.write(
        "node.pem",
        subprocess.check_output(sign.split(), input=request, cwd=node.etc, text=True),
    )
    scene.hears("certificate", "expire")

    node.xcron("setup --renew --directory etc")


def follower_is_dead(scene: Installed) -> None:
    scene.nodes[0].wait_for(f"backup verify {scene.nodes[0].backup()}")
    scene.nodes[0].services["follower"].kill()
    scene.nodes[0].stop("follower")
    scene.hears("backup")

    scene.nodes[0].start_follower()


def token_expires(scene: Installed) -> None:
    node = scene.nodes[0]
    token = scene.xcron(
        "token create shop --scope write --namespace default --expires 30s"
    ).split()[0]
    time.sleep(31)

    def shop_tries_and_chat_hears() -> None:
        require(
            node.run(scene.order_command(1), XCRON_TOKEN=token).returncode != 0,
            "the token still works",
        )
        scene.message_with("Token shop has expired")

    scene.within(15, shop_tries_and_chat_hears)
    scene.xcron("token revoke shop")


def chat_is_revoked(scene: Installed) -> None:
    scene.chat.reply = Reply(404, "no_service")
    scene.shop.reply = Reply(500)
    scene.change_price("--after 1s")
    scene.watchdog_falls_silent()

    scene.chat.reply = Chat.WORKING
    scene.hears("overdue")
    scene.within(
        2, lambda: require(not scene.watchdog.is_silent(), "the watchdog stays silent")
    )
    scene.shop.repair()


def restore_on_a_new_machine(scene: Installed) -> None:
    """Waits until the backup has the scene's one price."""
    old = scene.nodes[0]
    scene.within(
        1,
        lambda: require(
            "(1 pending)" in old.xcron(f"backup verify {old.backup()}"),
            "no price is saved",
        ),
    )
    join_file = old.read("join.json")
    old.power_off()

    new = scene.new_machine()
    scene.nodes = [new]
    new.install(f"join - --hosts {new.host}", join_file)
    token = new.xcron("token operator --secret-file etc/secret").split()[0]
    new.xcron(
        f"cluster init --from-backup {new.backup()} --until latest", XCRON_TOKEN=token
    )
    new.start_follower()


def restore_is_not_resumed(scene: Installed) -> None:
    scene.change_price("--after 90s")
    restore_on_a_new_machine(scene)
    scene.within(4, lambda: scene.message_with("overdue", "cluster resume-runs"))

    scene.xcron("cluster resume-runs")


def price_is_overdue(scene: Installed, reason: str) -> None:
    scene.change_price("--after 1s")
    scene.within(2, lambda: scene.message_with("overdue", reason))


def shop_leaves_dns(scene: OwnNameServer) -> None:
    scene.shop.name = "shop.example"
    scene.change_price("--after 1s")
    scene.within(1, scene.require_work_done)

    scene.shop.stop()
    scene.dns.address = None
    price_is_overdue(scene, "shop.example")

    scene.dns.address = scene.shop.address = scene.new_machine().host
    scene.shop.repair()


def nodes_restart_during_an_incident(scene: ThreeNodes) -> None:
    scene.shop.reply = Reply(500)
    price_is_overdue(scene, "http_500")

    scene.nodes[2].power_off()
    time.sleep(60)
    scene.nodes[2].start_node()
    scene.xcron("cluster wait")
    for node in scene.nodes:
        node.restart_node()
        node.xcron("cluster wait")
    time.sleep(60)
    require(len(scene.chat.messages) == 1, "the restarts have sent messages")

    scene.shop.repair()


def restore_during_an_outage(scene: Installed) -> None:
    scene.shop.reply = Reply(500)
    price_is_overdue(scene, "http_500")

    restore_on_a_new_machine(scene)
    scene.xcron("cluster resume-runs")
    time.sleep(60)
    require("overdue" in scene.chat.messages[-1], "the restore has ended the incident")

    scene.shop.repair()


def two_of_five_nodes_die(scene: FiveNodes) -> None:
    for node in scene.nodes[3:]:
        scene.mark_as_read()
        node.power_off()
        scene.change_price("--after 1m")
        scene.hears(node.host)
        scene.within(2, scene.require_work_done)
        require(
            scene.nodes[0].run("check --strict").returncode != 0,
            "the report is green with a dead node",
        )

    for node in scene.nodes[3:]:
        node.start_node()


def clock_is_ahead(scene: ThreeNodes) -> None:
    node = scene.nodes[2]
    shim, offset = node.home / "clock.so", node.home / "offset-ms"
    subprocess.run(
        ["cc", "-shared", "-fPIC", "-o", shim, ROOT / "tests/it/clock/shim.c"],
        check=True,
    )
    offset.write_bytes((120_000).to_bytes(8, sys.byteorder))
    node.wrapper = ["env", f"LD_PRELOAD={shim}", f"CLOCK_FILE={offset}"]
    node.restart_node()
    scene.change_price("--after 1m")
    scene.hears(node.host, "clock")

    node.wrapper = []
    node.restart_node()


def shop_hangs_with_a_backlog(scene: Installed) -> None:
    scene.shop.reply = Reply(504, delay_secs=60)
    for _ in range(300):
        scene.change_price("--after 1s")
    scene.within(2, lambda: scene.message_with("overdue"))
    time.sleep(120)

    scene.shop.repair()


def node_keeps_crashing(scene: ThreeNodes) -> None:
    node = scene.nodes[2]
    for _ in range(8):
        if any(node.host in message for message in scene.chat.messages):
            break
        scene.change_price("--after 1m")
        node.services["node"].kill()
        node.restart_node()
        time.sleep(120)
    scene.message_with(node.host)


def shop_moves_to_a_blocked_subnet(scene: OwnNameServer) -> None:
    scene.shop.stop()
    scene.shop.name = "moved.example"
    scene.change_price("--after 20s")
    scene.dns.address = scene.shop.address = scene.new_machine().host
    scene.shop.start()
    scene.within(3, lambda: scene.message_with("moved.example", "not_allowed"))

    node = scene.nodes[0]
    node.write(
        "node.toml", node.read("node.toml").replace("shop.example", scene.shop.address)
    )
    node.restart_node()


def rolling_restarts(scene: ThreeNodes) -> None:
    """Restarts one node after another for longer than a finding must last to be reported."""
    for node in scene.nodes * 4:
        scene.change_price("--after 20s")
        node.stop("node")
        time.sleep(50)
        node.start_node()
        node.xcron("cluster wait")
    require(not scene.chat.messages, "rolling restarts have sent messages")
