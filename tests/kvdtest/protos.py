"""The protobuf messages of proto/, for example `etcd.PutRequest(key="k", value="v")`.

A field of bytes also takes text, and a field with a message also takes a dict. The classes are made from
descriptors, because generated code works only if protoc and the Python library have matching versions.
"""

import functools
import subprocess
import tempfile

from google.protobuf import descriptor_pb2, descriptor_pool, message_factory

from kvdtest.environment import ROOT


@functools.cache
def pool():
    sources = [path.relative_to(ROOT / "proto") for path in (ROOT / "proto").rglob("*.proto")]
    with tempfile.NamedTemporaryFile() as output:
        subprocess.run(["protoc", "--include_imports", f"-o{output.name}", *sources], cwd=ROOT / "proto", check=True)
        files = descriptor_pb2.FileDescriptorSet.FromString(output.read()).file
    descriptors = descriptor_pool.DescriptorPool()
    for file in files:
        descriptors.AddSerializedFile(file.SerializeToString())
    return descriptors


@functools.cache
def message_class(name):
    return message_factory.GetMessageClass(pool().FindMessageTypeByName(name))


def build(descriptor, /, **fields):
    def convert(field, value):
        if isinstance(value, list):
            return [convert(field, each) for each in value]
        if isinstance(value, dict):
            return build(field.message_type, **value)
        return value.encode() if isinstance(value, str) and field.type == field.TYPE_BYTES else value

    converted = {name: convert(descriptor.fields_by_name[name], value) for name, value in fields.items()}
    return message_class(descriptor.full_name)(**converted)


class Package:
    """Has a function for each message of a protobuf package."""

    def __init__(self, name):
        self.name = name

    def __getattr__(self, message):
        if not message[0].isupper():
            raise AttributeError(message)
        return functools.partial(build, pool().FindMessageTypeByName(f"{self.name}.{message}"))

    def parse(self, message, data):
        return message_class(f"{self.name}.{message}").FromString(data)


etcd = Package("etcdserverpb")
internal = Package("kvd.internal")


def method_at(path):
    _, service, name = path.split("/")
    return pool().FindServiceByName(service).methods_by_name[name]


def request_for(path, /, **fields):
    """The request of the method at a path such as /etcdserverpb.KV/Put."""
    return build(method_at(path).input_type, **fields)


def parse_response(path, data):
    return message_class(method_at(path).output_type.full_name).FromString(data)


def serialized(message):
    """Attacks also send bytes that are no valid message. These stay as they are."""
    return message if isinstance(message, bytes) else message.SerializeToString()
