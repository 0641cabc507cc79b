"""Ends a driver's connection from another thread, on both sides, while its owner waits for the database."""

import ctypes
import logging
import os
import socket
import sys
import threading
from collections.abc import Callable
from concurrent.futures import Future
from contextlib import suppress
from functools import partial
from typing import Any

log = logging.getLogger("xcron")

# How long PostgreSQL gets to take a cancel request. A server that has vanished never does.
CANCEL_SECS_MAX = 2.0
ERROR_BYTES = 256


class DriverSocket:
    """The socket of a blocking driver's connection. Create this in the connection's own thread, between statements."""

    def __init__(self, driver: Any) -> None:
        self.driver = driver
        # mysqlclient's `fileno` raises during a statement. The inode shows whether the number has since been reused.
        self._remembered: tuple[int, int] | None = None
        if hasattr(driver, "fileno"):
            with suppress(Exception):
                number = driver.fileno()
                self._remembered = (number, os.fstat(number).st_ino)

    def cut(self) -> None:
        """Wakes the thread that waits on the socket, and ends its statement. The driver then drops the connection."""
        try:
            with self._duplicate() as duplicate:
                send_cancel = _prepare_cancel(self.driver)
                # Only this side notices the first shutdown. So the owner cannot use the connection again, but a pooler
                # still knows it when the cancel request arrives.
                duplicate.shutdown(socket.SHUT_RD)
                if send_cancel:
                    _cancel(send_cancel)

                # The server may have closed the connection meanwhile.
                with suppress(OSError):
                    duplicate.shutdown(socket.SHUT_RDWR)
        except Exception as error:
            log.warning("a database connection passed its deadline, but could not be cut: %s", error)

    def _duplicate(self) -> socket.socket:
        """Returns a second descriptor, which keeps the connection open when the driver closes its own."""
        if self.driver is None:
            raise LookupError("its pool or driver is still opening or testing it. Set their timeouts")

        if self._remembered:
            number, inode = self._remembered
            duplicate = os.dup(number)
            if os.fstat(duplicate).st_ino == inode:
                return socket.socket(fileno=duplicate)
            os.close(duplicate)

        if hasattr(self.driver, "fileno"):
            return socket.socket(fileno=os.dup(self.driver.fileno()))

        # PyMySQL has no method that returns its socket, and its `close` waits for the reader.
        for value in list(getattr(self.driver, "__dict__", {}).values()):
            if isinstance(value, socket.socket):
                return socket.socket(fileno=os.dup(value.fileno()))
        raise LookupError(f"{type(self.driver).__name__} has no open socket")


def _prepare_cancel(driver: Any) -> Callable[[], None] | None:
    """Returns a function that cancels PostgreSQL's statement, even after the driver has closed its connection.

    The drivers' own `cancel` can hold the interpreter's lock, so a silent server would stop the whole process.
    """
    # `pgconn` is psycopg's wrapper of libpq's connection. In psycopg2, the connection itself has the pointer.
    wrapper = getattr(driver, "pgconn", driver)
    if not hasattr(wrapper, "pgconn_ptr") or driver.closed:
        return None

    try:
        module = sys.modules["psycopg2._psycopg" if wrapper is driver else type(wrapper).__module__]
        if str(module.__file__).endswith(".py"):
            # psycopg's pure Python implementation uses ctypes itself.
            return partial(wrapper.get_cancel().cancel)

        libpq = ctypes.CDLL(module.__file__)
        libpq.PQgetCancel.restype = ctypes.c_void_p
        return partial(_send_cancel, libpq, ctypes.c_void_p(libpq.PQgetCancel(ctypes.c_void_p(wrapper.pgconn_ptr))))
    except Exception as error:
        _warn_of_statement(error)
        return None


def _send_cancel(libpq: ctypes.CDLL, request: ctypes.c_void_p) -> None:
    message = ctypes.create_string_buffer(ERROR_BYTES)
    is_sent = libpq.PQcancel(request, message, ERROR_BYTES)
    libpq.PQfreeCancel(request)

    if not is_sent:
        raise ConnectionError(message.value.decode(errors="replace").strip())


def _cancel(send: Callable[[], None]) -> None:
    """Calls `send` in a thread, because libpq has no timeout for it."""
    sent: Future[None] = Future()

    def run() -> None:
        try:
            send()
            sent.set_result(None)
        except Exception as error:
            sent.set_exception(error)

    threading.Thread(target=run, name="xcron-cancel", daemon=True).start()
    try:
        sent.result(CANCEL_SECS_MAX)
    except Exception as error:
        _warn_of_statement(error)


def _warn_of_statement(error: Exception) -> None:
    log.warning("a statement passed its deadline, but PostgreSQL took no cancel request: %r", error)
