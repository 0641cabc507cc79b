"""Drives a node with the client that openapi-python-client generates. Run by scripts/clients.sh."""

import importlib
import pkgutil
import sys
from http.server import BaseHTTPRequestHandler, HTTPServer

import generated
from generated import Client, models
from generated.api.tasks import (
    bulk,
    drop_task,
    get_task,
    list_tasks,
    patch_task,
    post_task,
    run_task,
)

for module in pkgutil.walk_packages(generated.__path__, "generated."):
    importlib.import_module(module.name)

bodies = []


class Receiver(BaseHTTPRequestHandler):
    def do_POST(self):
        bodies.append(self.rfile.read(int(self.headers["content-length"])))
        self.send_response_only(204)
        self.end_headers()


client = Client(base_url=sys.argv[1], raise_on_unexpected_status=True, httpx_args={"trust_env": False})
receiver = HTTPServer(("127.0.0.1", 0), Receiver)
receiver.timeout = 120

# The first create and its repetition have one type of response.
new = models.NewTask(
    id="py",
    name="a name",
    labels=models.NewTaskLabels.from_dict({"a": "1", "sdk": "py"}),
    schedule=models.Schedule(cron="0 0 29 2 *", timezone="Asia/Shanghai"),
    callback=models.Callback(url=f"http://127.0.0.1:{receiver.server_port}/", body={"n": 1}),
)
first, second = (post_task.sync_detailed(client=client, body=new) for _ in range(2))
assert (first.status_code, second.status_code, first.parsed.revision) == (201, 200, 1)
assert first.parsed == second.parsed

patch_task.sync("py", client=client, body=models.DefinitionPatch.from_dict({"name": None, "labels": {"a": None}}))
task = get_task.sync("py", client=client)
assert (bool(task.name), task.labels.to_dict()) == (False, {"sdk": "py"})
assert isinstance(task.schedule, models.Schedule) and task.schedule.cron == new.schedule.cron

assert [task.id for task in list_tasks.sync(client=client, label=["sdk=py"]).tasks] == ["py"]

request = models.BulkRequest(action=models.BulkAction.PAUSE, dry_run=True, filter_=models.Filter(id_prefix="p"))
assert bulk.sync(client=client, body=request).count == 1

run_task.sync("py", client=client)
receiver.handle_request()
assert [body.replace(b" ", b"") for body in bodies] == [b'{"n":1}']

assert drop_task.sync("py", client=client).deleted is True
problem = get_task.sync("py", client=client)
assert isinstance(problem, models.Problem) and problem.code == "task_not_found"
print("the Python client works")
