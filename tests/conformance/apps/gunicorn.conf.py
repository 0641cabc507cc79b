"""The settings of gunicorn for the WSGI applications."""

import os

preload_app, threads = True, 8
# Each worker has a pool of its own.
workers = 1 if "POOL_SIZE" in os.environ else 2
