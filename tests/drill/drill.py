#!/usr/bin/env python3
"""Takes a cluster through the routine operations of its life under order load, using only the manual's commands.

The receiver counts lost and repeated work. Only the total loss may cost writes, and at most those of its last ten seconds.
"""

import argparse
import os
import re
import shutil
import signal
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from datetime import UTC, datetime
from http import HTTPStatus
from pathlib import Path

from machines import PORT, DrillError, Machine, eventually, require
from shop import API_KEY, PAYMENT_SECS, TIMEOUT_SECS, Shop

LOST_SECS_MAX = 10
# The manual says to wait ten seconds after each change to the secret's file.
RELOAD_SECS = 11


def now() -> str:
    return datetime.now(UTC).isoformat(timespec="milliseconds")


class Drill:
    def __init__(self, binary: Path, folder: Path, cleanup: ExitStack) -> None:
        self.binary, self.folder, self.cleanup = binary, folder, cleanup
        # Drills that run at the same time get different loopback addresses.
        self.network = f"127.{100 + os.getpid() % 100}"
        self.machine_count = 0
        self.nodes = [self.new_machine() for _ in range(3)]
        first, hosts = self.nodes[0], " ".join(node.host for node in self.nodes)
        first.install(
            f"setup {hosts} --allow-targets {self.network}.2.0/24 --backup ../backup"
        )
        self.join_file = first.read("join.json")
        for node in self.nodes[1:]:
            node.install("join -", self.join_file)
        first.wait_for("check --ready")
        first.start_follower()
        self.shop = Shop(first.read("ca.pem"))
        self.settle()
        self.shop.token = first.xcron(
            "token create shop --scope write --namespace shop"
        )
        self.shop.secret = first.xcron("secret shop --namespace shop").split()[0]
        self.shop.listen(f"{self.network}.2.1", cleanup)
        self.wait_for_token(self.shop.token)
        self.lost_at = 0.0

    @property
    def admin(self) -> Machine:
        """The oldest machine, on which the operator types and the follower runs."""
        return self.nodes[0]

    def new_machine(self) -> Machine:
        self.machine_count += 1
        return Machine(
            self.binary,
            self.folder,
            f"{self.network}.1.{self.machine_count}",
            self.cleanup,
        )

    def settle(self) -> None:
        """Waits until the cluster is healthy, and points the shop at its nodes."""
        for node in self.nodes:
            node.wait_for("check --ready")
        self.admin.wait_for("check")
        self.shop.hosts = [node.host for node in self.nodes]

    def restart_in_turn(self) -> None:
        for node in self.nodes:
            node.stop("node")
            node.start_node()
            node.wait_for("check --ready")
        self.settle()

    def wait_for_token(self, token: str) -> None:
        eventually(
            lambda: [
                node.xcron("task list --limit 1", XCRON_TOKEN=token)
                for node in self.nodes
            ]
        )

    def wait_for_backup(self) -> None:
        """Waits until the backup has everything that was written so far."""
        wanted = datetime.now(UTC)

        def verify() -> None:
            time.sleep(4)
            said = self.admin.xcron(f"backup verify {self.admin.backup()}")
            found = re.search(r"as of (\S+Z)", said)
            require(
                found and datetime.fromisoformat(found[1]) > wanted,
                f"the backup does not reach {wanted}: {said}",
            )

        eventually(verify)

    def write_keys(self, name: str, *keys: str) -> None:
        for node in self.nodes:
            node.write(name, "".join(f"{key}\n" for key in keys))

    def save_join_file(self) -> None:
        self.join_file = self.nodes[-1].wait_for(
            "setup --print-join-file --directory etc"
        )

    def run_job(self, name: str) -> None:
        """Checks that a long job gets the address of a current machine for its report."""
        self.admin.xcron(
            f"task create --id {name} --after 0s --job-timeout 5m --to {self.shop.url}"
        )
        eventually(
            lambda: require(name in self.shop.report_urls, f"{name} was not sent")
        )
        url, report = self.shop.report_urls[name], {"status": "succeeded"}
        eventually(
            lambda: require(
                self.shop.send("POST", url, report, {}) == HTTPStatus.OK,
                f"cannot report to {url}",
            )
        )

    def change_settings(self) -> None:
        """Moves the receiver to a network that the first day's settings block."""
        old, new = f"{self.network}.2.0/24", f"{self.network}.3.0/24"
        for node in self.nodes:
            node.write("node.toml", node.read("node.toml").replace(old, f"{old},{new}"))
        self.restart_in_turn()
        self.shop.listen(f"{self.network}.3.1", self.cleanup)

    def add_a_machine(self, flags: str = "") -> None:
        """The first call uses the first day's join file, which lacks the new network."""
        self.nodes.append(self.new_machine())
        self.nodes[-1].install(f"join - {flags}", self.join_file)
        self.settle()

    def replace_the_original_three(self) -> None:
        """Two machines die, and the third is drained. Each takes the follower with it."""
        for _ in range(2):
            self.save_join_file()
            dead = self.nodes.pop(0)
            dead.destroy()
            self.admin.start_follower()
            self.add_a_machine(f"--replace {dead.host}")
        self.add_a_machine()
        old = self.nodes.pop(0)
        self.settle()
        self.admin.xcron(f"cluster drain {old.host} --wait")
        old.destroy()
        self.admin.start_follower()
        self.settle()
        self.run_job("job-after-replacement")

    def rotate_the_cluster_secret(self) -> None:
        old, new = self.admin.read("secret").strip(), self.admin.xcron("key generate")
        for keys in ((old, new), (new, old)):
            self.write_keys("secret", *keys)
            time.sleep(RELOAD_SECS)
        signing_secret = self.admin.xcron("secret shop --namespace shop").split()[0]
        require(
            signing_secret != self.shop.secret, "the signing secret has not changed"
        )
        self.shop.secret = signing_secret
        self.write_keys("secret", new)
        time.sleep(RELOAD_SECS)
        self.settle()

    def rotate_the_header_key(self) -> None:
        """Turns encryption on first. The old key stays in the file, because tasks still use it."""
        old, new = self.admin.xcron("key generate"), self.admin.xcron("key generate")
        for node in self.nodes:
            node.write(
                "node.toml",
                f'header_key_file = "{node.etc}/header-keys"\n'
                + node.read("node.toml"),
            )
        for keys in ((old,), (old, new), (new, old)):
            self.write_keys("header-keys", *keys)
            self.restart_in_turn()
            self.shop.headers = {"x-api-key": API_KEY}

    def rotate_the_backup_key(self) -> None:
        old, new = (
            self.admin.read("backup.key").strip(),
            self.admin.xcron("key generate"),
        )
        logged = len(self.admin.log("follower"))
        self.write_keys("backup.key", new, old)
        eventually(
            lambda: require(
                "saved a base" in self.admin.log("follower")[logged:],
                "no base has the new key",
            )
        )
        self.write_keys("backup.key", new)
        self.wait_for_backup()

    def rotate_the_token_and_certificates(self) -> None:
        token = self.admin.xcron("token create shop-2 --scope write --namespace shop")
        self.wait_for_token(token)
        self.shop.token = token
        for node in self.nodes:
            node.xcron("setup --renew --directory etc")
        time.sleep(RELOAD_SECS)
        self.admin.xcron("token revoke shop")
        self.settle()
        self.save_join_file()

    def rehearse_a_restore(self) -> None:
        """The rehearsal lacks the cluster secret, so the receiver would count any callback from it as refused."""
        admin, address = self.admin, f"{self.network}.4.1:{PORT}"
        api = f"--api http://{address}"
        admin.xcron(f"backup restore {admin.backup()} --rehearsal --data rehearsal")
        admin.start(
            "rehearsal",
            f"serve --data rehearsal --listen {address} --header-key-file etc/header-keys",
        )
        require(
            admin.wait_for(f"task list --namespace shop --status pending -o id {api}"),
            "the rehearsal has no orders",
        )
        for line in ("cluster resume-runs", f"backup follow {admin.backup()}"):
            done = admin.run(f"{line} {api}")
            require(
                done.returncode != 0 and "rehearsal" in done.stderr,
                f"a rehearsal allows {line}: {done}",
            )
        time.sleep(PAYMENT_SECS)
        admin.stop("rehearsal")

    def undo_a_bulk_delete(self) -> None:
        """Orders are placed and paid throughout, and some timers come due while they are deleted."""
        admin, since = self.admin, now()
        admin.xcron("task delete --prefix order- --yes", XCRON_TOKEN=self.shop.token)
        revive = f"import --undelete --prefix order- --deleted-since {since} --deleted-until {now()} --only-bulk"
        self.wait_for_backup()
        deleted = admin.xcron(
            f"export --backup {admin.backup()} --header-key-file etc/header-keys --deleted-since {since}"
        )
        require(
            "to revive" in admin.xcron(f"{revive} --dry-run", deleted),
            "the dry run lists nothing",
        )
        print(
            "   ",
            admin.xcron(revive, deleted, XCRON_TOKEN=self.shop.token).splitlines()[-1],
        )
        # The receiver ignores a repeated webhook-id, so the runs in doubt are safe to retry.
        admin.xcron("task retry --namespace shop --since 1h --in-doubt")
        # Otherwise a loss by this step could be blamed on the next one.
        time.sleep(TIMEOUT_SECS)

    def lose_everything(self) -> None:
        self.lost_at = time.time()
        for node in self.nodes:
            node.power_off()
        for node in self.nodes:
            node.destroy()

    def restore(self) -> None:
        """Needs only the backup and the saved join file."""
        self.nodes = [self.new_machine() for _ in range(3)]
        for node in self.nodes:
            node.install(
                f"join - --hosts {','.join(node.host for node in self.nodes)}",
                self.join_file,
            )
        admin = self.admin
        variables = admin.follow_env() | {
            "XCRON_TOKEN": admin.xcron(
                "token operator --secret-file etc/secret"
            ).split()[0]
        }
        admin.xcron(
            f"cluster init --from-backup {admin.backup()} --until latest", **variables
        )
        admin.wait_for("cluster resume-runs --dry-run")
        admin.xcron("cluster resume-runs")
        admin.start_follower()
        self.settle()
        self.run_job("job-after-restore")
        self.wait_for_backup()

    def run(self) -> None:
        trade = self.cleanup.enter_context(ThreadPoolExecutor(1)).submit(
            self.shop.trade
        )
        self.cleanup.callback(self.shop.closed.set)
        for step in (
            self.change_settings,
            self.add_a_machine,
            self.replace_the_original_three,
            self.rotate_the_cluster_secret,
            self.rotate_the_header_key,
            self.rotate_the_backup_key,
            self.rotate_the_token_and_certificates,
            self.rehearse_a_restore,
            self.undo_a_bulk_delete,
            self.lose_everything,
            self.restore,
        ):
            print(
                f"{time.strftime('%T')} {step.__name__.replace('_', ' ')} ({len(self.shop.placed())} orders so far)",
                flush=True,
            )
            step()
            if trade.done():
                break
        self.shop.closed.set()
        trade.result()
        time.sleep(TIMEOUT_SECS)
        pending = "task list --namespace shop --status pending -o id"
        eventually(
            lambda: require(not self.admin.xcron(pending), "timers are still pending")
        )
        judge(self.shop, self.lost_at)


def judge(shop: Shop, lost_at: float) -> None:
    """A lost create leaves an unpaid order unreleased, and a lost delete releases a paid one."""
    orders = shop.placed()
    unreleased = {
        order.id: order.placed_at
        for order in orders
        if order.placed_at and not order.paid_at and not order.callbacks
    }
    released_paid = {
        order.id: order.paid_at for order in orders if order.paid_at and order.callbacks
    }
    ages = {
        name: lost_at - written_at
        for name, written_at in (unreleased | released_paid).items()
    }
    repeated = [order.id for order in orders if len(set(order.callbacks)) > 1]
    print(
        f"orders: {len(orders)}, paid: {sum(bool(order.paid_at) for order in orders)}"
    )
    print(
        f"lost: {len(unreleased)} timers and {len(released_paid)} payments, in the last {max(ages.values(), default=0):.1f} s"
    )
    print(f"repeated under a new webhook-id: {len(repeated)}")
    print(
        f"resent under the same webhook-id: {sum(len(order.callbacks) - len(set(order.callbacks)) for order in orders)}"
    )
    print(f"callbacks with a wrong signature or key: {shop.refused_callbacks}")
    # The machines are switched off one after another, so a write can be acknowledged just after `lost_at`.
    unexcused = {
        name: round(age, 1)
        for name, age in ages.items()
        if not -1 <= age <= LOST_SECS_MAX
    }
    require(
        not unexcused,
        f"lost writes, with their seconds before the total loss: {unexcused}",
    )
    require(not repeated, f"released twice: {repeated}")
    require(not shop.refused_callbacks, "the receiver has refused callbacks")
    require(
        any(
            order.callbacks and (order.placed_at or 0) > lost_at + 1 for order in orders
        ),
        "no order after the restore",
    )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=Path, help="the xcron program")
    binary = parser.parse_args().binary.resolve()
    # Leaving by an exception stops the nodes too.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("stopped"))
    folder = Path(tempfile.mkdtemp(prefix="xcron-drill-"))
    try:
        with ExitStack() as cleanup:
            Drill(binary, folder, cleanup).run()
    except DrillError as error:
        sys.exit(f"FAILED: {error}\nthe logs are in {folder}")
    shutil.rmtree(folder)


if __name__ == "__main__":
    main()
