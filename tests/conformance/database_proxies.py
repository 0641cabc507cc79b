"""What can stand between an application and its database."""

import re
import select
import signal
import socket
import socketserver
import subprocess
import tempfile
import threading
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

from support import eventually, reserved_address

from databases import Database
from matrix import tool

# Statements that make ProxySQL or RDS Proxy pin a connection. Drivers and frameworks have others of their own.
PINNING = re.compile(rb"@xcron|@@hostname|@@port|innodb_lock_wait_timeout|set_config\('(?:xcron|lock_timeout)")
COM_QUERY = 3
PGPOOL_SETTINGS = """
backend_clustering_mode = 'streaming_replication'
listen_addresses = '127.0.0.1'
port = {port}
pcp_listen_addresses = ''
socket_dir = '{folder}'
pcp_socket_dir = '{folder}'
logdir = '{folder}'
pid_file_name = '{folder}/pid'
pool_passwd = ''
num_init_children = 48
max_pool = 1
sr_check_user = 'root'
sr_check_database = 'postgres'
backend_hostname0 = '127.0.0.1'
backend_port0 = {primary}
backend_weight0 = 0
backend_hostname1 = '127.0.0.1'
backend_port1 = {replica}
backend_weight1 = 1
"""


class Listener(socketserver.ThreadingTCPServer):
    daemon_threads, request_queue_size = True, 1024

    def __init__(self, database: Database) -> None:
        super().__init__(("127.0.0.1", 0), socketserver.BaseRequestHandler)
        self.database = database
        self.front = database.at_port(self.server_address[1])
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def __exit__(self, *_: object) -> None:
        self.shutdown()
        self.server_close()


def connect_to(database: Database) -> socket.socket:
    server = socket.create_connection(("127.0.0.1", database.port))
    server.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return server


class Relay(Listener):
    """Passes connections on, and notes the statements that would pin them. It can also make connections go silent."""

    def __init__(self, database: Database) -> None:
        self.pinning: set[bytes] = set()
        # A connection goes silent as soon as it sends bytes that match this pattern.
        self.trap: bytes | None = None
        self.trapped: list[socket.socket] = []
        self._failovers = 0
        super().__init__(database)

    def fail_over(self) -> None:
        """The open connections go silent and lose their transactions, as if their server had vanished."""
        self.trap = None
        self._failovers += 1

    def finish_request(self, client: socket.socket, _: object) -> None:
        client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        with suppress(OSError):
            with connect_to(self.database) as server:
                is_silent = self._relay(client, server)
            while is_silent and client.recv(1 << 16):
                pass

    def _relay(self, client: socket.socket, server: socket.socket) -> bool:
        """Returns whether the connection has gone silent, instead of being closed."""
        failovers = self._failovers
        while True:
            readable = select.select([client, server], [], [], 0.5)[0]
            if failovers != self._failovers:
                return True

            for source in readable:
                data = source.recv(1 << 16)
                if not data:
                    return False
                if source is server:
                    client.sendall(data)
                    continue

                self.pinning.update(PINNING.findall(data))
                if self.trap and re.search(self.trap, data):
                    self.trapped.append(client)
                    return True
                server.sendall(data)


def read_packet(source: socket.socket) -> bytes:
    header = source.recv(4, socket.MSG_WAITALL)
    if len(header) < 4:
        raise ConnectionResetError
    return header + source.recv(int.from_bytes(header[:3], "little"), socket.MSG_WAITALL)


class Splitter(Listener):
    """Stands in for ProxySQL, which neither Debian nor conda-forge has, and follows its usual rules.

    A SELECT goes to the replica, unless it ends in FOR UPDATE or the primary has reported an open transaction.
    Prepared statements stay on the primary.
    """

    def __init__(self, primary: Database, replica: Database) -> None:
        self.replica = replica
        super().__init__(primary)

    def finish_request(self, client: socket.socket, _: object) -> None:
        client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        with suppress(OSError), connect_to(self.database) as writer, connect_to(self.replica) as reader:
            # The servers check no password, so both accept the same login.
            client.sendall(read_packet(writer))
            read_packet(reader)
            login = read_packet(client)
            writer.sendall(login)
            reader.sendall(login)
            read_packet(reader)

            self._route(client, writer, reader)

    def _route(self, client: socket.socket, writer: socket.socket, reader: socket.socket) -> None:
        in_transaction = False
        while True:
            source = select.select([writer, reader, client], [], [])[0][0]
            packet = read_packet(source)

            if source is not client:
                if source is writer:
                    in_transaction = transaction_status(packet, in_transaction)
                client.sendall(packet)
                continue

            text = packet[5:].strip().upper() if packet[4] == COM_QUERY else b""
            is_read = text.startswith(b"SELECT") and not text.endswith(b"FOR UPDATE")
            (reader if is_read and not in_transaction else writer).sendall(packet)


def transaction_status(packet: bytes, before: bool) -> bool:
    """Reads the flag IN_TRANS from the OK packet of a statement that has changed fewer than 251 rows."""
    # The response to a PREPARE begins with a zero too, and has 12 bytes.
    is_ok = packet[3:5] == b"\x01\x00" and len(packet) != 4 + 12
    return bool(packet[7] & 1) if is_ok else before


@contextmanager
def split_reads(primary: Database, replica: Database) -> Iterator[Database]:
    """Yields the address of a proxy that sends reads to the replica: Pgpool-II, or a `Splitter` for MariaDB."""
    if primary.url.startswith("mysql"):
        with Splitter(primary, replica) as splitter:
            yield splitter.front
        return

    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        port = int(stack.enter_context(reserved_address()).split(":")[1])
        settings = PGPOOL_SETTINGS.format(port=port, folder=folder, primary=primary.port, replica=replica.port)
        (folder / "pgpool.conf").write_text(settings)
        (folder / "pcp.conf").touch()

        command = [tool("pgpool"), "-n", "-f", folder / "pgpool.conf", "-F", folder / "pcp.conf"]
        pgpool = stack.enter_context(subprocess.Popen(command, stderr=subprocess.DEVNULL))
        stack.callback(pgpool.send_signal, signal.SIGINT)

        front = primary.at_port(port)
        eventually(front.responds)
        yield front
