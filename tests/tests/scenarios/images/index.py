"""index.py REGISTRY ARCHITECTURE...: pushes web:all, an index of each web:ARCHITECTURE, and prints its digest."""

import json
import sys
from http.client import HTTPConnection

INDEX = "application/vnd.oci.image.index.v1+json"
MANIFESTS = "application/vnd.oci.image.manifest.v1+json, application/vnd.docker.distribution.manifest.v2+json"


def call(method, tag, headers, body=None):
    connection = HTTPConnection(sys.argv[1])
    connection.request(method, f"/v2/web/manifests/{tag}", body, headers)
    response = connection.getresponse()
    assert response.status < 300, (response.status, response.read())
    return response.headers


def entry(architecture):
    headers = call("HEAD", architecture, {"Accept": MANIFESTS})
    return {
        "mediaType": headers["Content-Type"],
        "size": int(headers["Content-Length"]),
        "digest": headers["Docker-Content-Digest"],
        "platform": {"os": "linux", "architecture": architecture},
    }


index = {"schemaVersion": 2, "mediaType": INDEX, "manifests": [entry(name) for name in sys.argv[2:]]}
print(call("PUT", "all", {"Content-Type": INDEX}, json.dumps(index))["Docker-Content-Digest"])
