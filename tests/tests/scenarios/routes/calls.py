"""A gRPC server on port 80, or with the arguments ADDRESS NAME ROOT_CERTIFICATE its client."""

import queue
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import grpc


def echo(requests, context):
    context.set_trailing_metadata([("note-bin", b"\0\xff")])
    for request in requests:
        if request == b"fail":
            context.abort(grpc.StatusCode.NOT_FOUND, "no 100% ü")
        yield request


def serve():
    handler = grpc.method_handlers_generic_handler("test", {"Echo": grpc.stream_stream_rpc_method_handler(echo)})
    server = grpc.server(ThreadPoolExecutor(), [handler])
    server.add_insecure_port("0.0.0.0:80")
    server.start()
    server.wait_for_termination()


def call(address, name, root):
    options = [("grpc.ssl_target_name_override", name), ("grpc.enable_http_proxy", 0)]
    channel = grpc.secure_channel(f"{address}:443", grpc.ssl_channel_credentials(Path(root).read_bytes()), options)
    large = bytes(range(256)) * 12_000
    answer, done = channel.unary_unary("/test/Echo").with_call(large, timeout=20)
    assert answer == large and dict(done.trailing_metadata())["note-bin"] == b"\0\xff"
    # An error before the first answer has no trailers of its own.
    for words in [[], [b"one", b"two"]]:
        requests = queue.Queue()
        answers = channel.stream_stream("/test/Echo")(iter(requests.get, None), timeout=20)
        for word in words:
            requests.put(word)
            assert next(answers) == word
        requests.put(b"fail")
        assert (answers.code(), answers.details()) == (grpc.StatusCode.NOT_FOUND, "no 100% ü"), answers
        requests.put(None)
    print("passed")


if sys.argv[1:]:
    call(*sys.argv[1:])
else:
    serve()
