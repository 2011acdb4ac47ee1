"""Sends the requests of Portainer's pages and of an update by Watchtower, and checks the fields that they read."""

import json
import os

import docker

IMAGE = os.environ["IMAGE"]
api = docker.APIClient(os.environ["DOCKER_HOST"], version="1.41")


def call(method, path, body=None, version="1.25", **query):
    response = api.request(method, f"{api.base_url}/v{version}{path}", params=query, json=body)
    assert response.ok, (method, path, response.text)
    return json.loads(response.text.splitlines()[-1]) if response.text else None


def has(path, fields):
    answer = call("GET", path, version="1.41")
    for field in fields.split():
        value = answer
        for key in field.split("."):
            value = value[0] if isinstance(value, list) else value
            assert key in value, (path, field, answer)
            value = value[key]


call("POST", "/networks/create", {"Name": "panel"})
host = {"NetworkMode": "panel", "Binds": ["kept:/data"], "PortBindings": {"80/tcp": [{"HostPort": "8090"}]}}
host["Mounts"] = [{"Type": "volume", "Source": "kept", "Target": "/again", "VolumeOptions": {"NoCopy": True}}]
body = {"Image": IMAGE, "ExposedPorts": {"80/tcp": {}}, "HostConfig": {"Init": True, **host}}
old = call("POST", "/containers/create", body, name="app")["Id"]
call("POST", f"/containers/{old}/start")

# Portainer
has("/info", "NCPU MemTotal ServerVersion SystemTime Swarm.ControlAvailable Swarm.NodeID Plugins.Volume Plugins.Network")
has("/info", "Plugins.Log Runtimes OSType OperatingSystem KernelVersion Driver LoggingDriver DockerRootDir")
has("/version", "ApiVersion Version Components.Name")
has("/containers/json?all=1", "Names State Status Created Labels ImageID Ports Mounts NetworkSettings.Networks")
has("/containers/app/json", "State.StartedAt Config.Tty HostConfig.RestartPolicy.Name HostConfig.LogConfig Mounts.Name")
has("/containers/app/stats?stream=false", "read memory_stats.stats precpu_stats.cpu_usage networks.eth0.rx_bytes")
has("/containers/app/top", "Titles Processes")
has("/images/json?all=0", "RepoTags RepoDigests Size Created")
has('/volumes?filters={"dangling":["false"]}', "Volumes.Mountpoint Volumes.CreatedAt Volumes.Driver")
has("/networks", "Name Scope Attachable Internal IPAM.Config")
has("/swarm", "ID")
has("/nodes", "Description.Resources.NanoCPUs Description.Engine.EngineVersion Status.Addr Spec.Role Version.Index")
has("/services", "Spec.Labels Spec.Mode.Replicated.Replicas Endpoint.Ports.PublishedPort UpdatedAt")
has("/tasks", "Slot NodeID DesiredState Status.State Status.ContainerStatus.ContainerID")
has("/secrets", "Spec.Name CreatedAt")
has("/configs", "Spec.Data")

# Watchtower
assert old in [it["Id"] for it in call("GET", "/containers/json", filters='{"status":{"running":true}}')]
before = call("GET", f"/containers/{old}/json")
name, tag = IMAGE.rsplit(":", 1)
assert "error" not in call("POST", "/images/create", fromImage=name, tag=tag)
assert call("GET", f"/images/{before['Image']}/json")["RepoDigests"]
call("POST", f"/containers/{old}/kill", signal="SIGTERM")
call("DELETE", f"/containers/{old}", force=1)
networks = before["NetworkSettings"]["Networks"]
body = {**before["Config"], "HostConfig": before["HostConfig"], "NetworkingConfig": {"EndpointsConfig": networks}}
new = call("POST", "/containers/create", body, name=before["Name"])["Id"]
call("POST", "/networks/panel/disconnect", {"Container": new, "Force": True})
call("POST", "/networks/panel/connect", {"Container": new, "EndpointConfig": networks["panel"]})
call("POST", f"/containers/{new}/start")
after = call("GET", "/containers/app/json")
assert after["State"]["Running"] and after["Mounts"] == before["Mounts"], after
assert after["HostConfig"]["Binds"] == ["kept:/data"], after
assert [it["VolumeOptions"]["NoCopy"] for it in after["HostConfig"]["Mounts"]] == [True], after
assert after["NetworkSettings"]["Ports"] == before["NetworkSettings"]["Ports"], after
call("DELETE", f"/containers/{new}", force=1)
