"""Standard grpcio client without generated code: it only uses reflection.

Usage: client.py TARGET IMAGE [CA CERT KEY]
Creates a network and a service, watches the tasks start, resumes the watch from a revision, repeats a request with its
ID, and removes the service.
"""

import sys
import uuid

import grpc
from reflected import Api

REPLICAS = 2


def main() -> None:
    target, image, *files = sys.argv[1:]
    api = Api(target, files)
    method, names = api.method, api.services()
    print("services:", *sorted(names))
    for name in ("Cluster", "Node", "Network", "Service", "Task", "Watch"):
        assert f"weft.v1.{name}Service" in names, f"{name} is not in {names}"
    assert "grpc.health.v1.Health" in names, names

    health = method("grpc.health.v1.Health", "Check")()
    assert health.status == 1, f"not serving: {health}"
    for name in names:
        if name.startswith("weft."):
            health = method("grpc.health.v1.Health", "Check")(service=name)
            assert health.status == 1, f"{name} is not serving: {health}"

    # A volume without a name gets a random one, and a second removal would not find it.
    once = {"request_id": uuid.uuid4().hex}
    volume = method("weft.v1.VolumeService", "Create")(**once).volume.name
    assert method("weft.v1.VolumeService", "Create")(**once).volume.name == volume
    once = {"name": volume, "request_id": uuid.uuid4().hex}
    for _ in range(2):
        method("weft.v1.VolumeService", "Remove")(**once)

    create = method("weft.v1.NetworkService", "Create")
    first = uuid.uuid4().hex
    network = create(spec={"name": "py", "driver": "overlay"}, request_id=first).network
    again = create(spec={"name": "py", "driver": "overlay"}, request_id=first).network
    assert again.id == network.id, "a repeated request created another network"
    try:
        create(spec={"name": "py", "driver": "overlay"}, request_id=uuid.uuid4().hex)
        raise AssertionError("a duplicate name was accepted")
    except grpc.RpcError as error:
        assert error.code() == grpc.StatusCode.ALREADY_EXISTS, error

    # The watch starts with all objects and a revision from which it can be resumed.
    watch = method("weft.v1.WatchService", "Watch")
    bookmark = api.value("WatchKind", "BOOKMARK")
    networks, start = set(), 0
    for event in watch(objects=["network", "task"]):
        if event.kind == bookmark:
            start = event.revision
            break
        networks.add(event.network.id)
    assert network.id in networks and start > 0, (networks, start)

    service = method("weft.v1.ServiceService", "Create")(
        spec={
            "name": "py",
            "container": {
                "image": image,
                "args": ["sleep", "1000000"],
                "stop_grace_period": {"seconds": 1},
            },
            "mode": {"replicated": {"replicas": REPLICAS}},
            "networks": [{"network": "py"}],
        },
        request_id=uuid.uuid4().hex,
    ).service
    running = api.value("TaskState", "RUNNING")
    up, last, seen = set(), 0, []
    for event in watch(from_revision=start, objects=["task"], service=service.id):
        assert event.revision >= last, "revisions decreased"
        last = event.revision
        seen.append((event.revision, event.task.id, event.task.status.state))
        if event.task.status.state == running:
            up.add(event.task.slot)
        if len(up) == REPLICAS:
            break
    print("up:", sorted(up), "at revision", last)

    # A watch from the same revision has the same events.
    repeated = []
    for event in watch(from_revision=start, objects=["task"], service=service.id):
        repeated.append((event.revision, event.task.id, event.task.status.state))
        if len(repeated) == len(seen):
            break
    assert repeated == seen, f"{repeated} is not {seen}"

    listed = method("weft.v1.TaskService", "List")().tasks
    assert {task.slot for task in listed if task.service_id == service.id} == up, listed
    method("weft.v1.ServiceService", "Remove")(
        service=service.id, request_id=uuid.uuid4().hex
    )
    gone = method("weft.v1.ServiceService", "Get")
    try:
        gone(service=service.id)
        raise AssertionError("a removed service still exists")
    except grpc.RpcError as error:
        assert error.code() == grpc.StatusCode.NOT_FOUND, error
    print("done")


main()
