"""Checks the public protos with buf, and generates their two reference pages in docs/reference from their comments.

KVD_REWRITE=1 rewrites the pages.
"""

import json
import re
import subprocess

import pytest
from google.protobuf.descriptor_pb2 import FieldDescriptorProto, FileDescriptorSet

from kvdtest.environment import ROOT
from kvdtest.last_release import extract
from kvdtest.printed import assert_generated

PROTO = ROOT / "proto"
NOTICE = "<!-- Generated. Change proto/kvd/v1, and run: KVD_REWRITE=1 pytest tests/system/docs/protos_test.py -->"
KV_INTRODUCTION = f"""\
# kvd.v1 key-value API

{NOTICE}

kvd serves the gRPC service [KV](#kv) on its client port. It is all that an application needs, and the
[client libraries](../develop/clients.md) wrap it. The [API overview](api.md) covers retries and JSON, and the
[administration services](kvd-v1-admin.md) have their own page.
"""
ADMIN_INTRODUCTION = f"""\
# kvd.v1 administration API

{NOTICE}

kvd serves the gRPC services [Quotas](#quotas), [Admin](#admin) and [Browse](#browse) on its client port, for kvctl
and the web console. Their errors carry the same [ErrorDetails](kvd-v1.md#errordetails) as those of the
[key-value API](kvd-v1.md).
"""
# The introduction and the files of each page. Types are linked within a page, so a file goes with those it imports.
PAGES = {"kvd-v1.md": (KV_INTRODUCTION, ["kv"]), "kvd-v1-admin.md": (ADMIN_INTRODUCTION, ["quota", "admin", "browse"])}
METHOD_COMMENT = re.compile(r".+\n\nErrors:( Only the common ones\.|(\n- [A-Z_]+: [^\n]+)+)\n\nRetry: .+", re.S)


class File:
    """A file of kvd/v1. A `path` locates a declaration by the field numbers and indexes of descriptor.proto."""

    def __init__(self, name, folder):
        self.name, output = f"kvd/v1/{name}.proto", folder / name
        subprocess.run(["protoc", "--include_source_info", f"-o{output}", self.name], cwd=PROTO, check=True)
        (self.descriptor,) = FileDescriptorSet.FromString(output.read_bytes()).file
        self.comments = {tuple(at.path): at.leading_comments for at in self.descriptor.source_code_info.location}

    def comment(self, *path):
        """The comment with one line for each paragraph or list item."""
        text = re.sub(r"(?m)^ +", "", self.comments[path]).strip()
        return re.sub(r"(?<!\n)\n(?!\n|- )", " ", text)

    def methods(self):
        return [(method, self.comment(6, 0, 2, i)) for i, method in enumerate(self.descriptor.service[0].method)]

    def markdown(self):
        yield f"## {self.descriptor.service[0].name}"
        yield f"Defined in [{self.name}](../../proto/{self.name})."
        yield prose(self.comment(6, 0))
        for method, comment in self.methods():
            assert METHOD_COMMENT.fullmatch(comment), f"the comment of {method.name} needs `Errors:` and `Retry:`"
            stream = "stream of " if method.server_streaming else ""
            yield f"### {self.descriptor.service[0].name}.{method.name}"
            yield f"{link(method.input_type)} → {stream}{link(method.output_type)}"
            yield prose(comment)
        yield f"### {self.descriptor.service[0].name} types"
        for i, message in enumerate(self.descriptor.message_type):
            yield from self.message(message, "", 4, i)
        for i, enum in enumerate(self.descriptor.enum_type):
            yield from self.enum(enum, "", 5, i)

    def message(self, message, scope, *path):
        yield f"#### {scope}{message.name}"
        yield prose(self.comment(*path))
        rows = []
        for i, field in enumerate(message.field):
            notes = [self.comment(*path, 2, i)]
            if field.HasField("oneof_index") and not field.proto3_optional:
                group = f"Part of the oneof `{message.oneof_decl[field.oneof_index].name}`."
                if not any(group in row[2] for row in rows):
                    notes.insert(0, self.comment(*path, 8, field.oneof_index))
                notes.insert(0, group)
            rows.append((f"`{field.name}`", type_of(field, message), " ".join(filter(None, notes))))
        yield table(("field", "type", "description"), rows) if rows else "No fields."
        for i, nested in enumerate(message.nested_type):
            if not nested.options.map_entry:
                yield from self.message(nested, f"{scope}{message.name}.", *path, 3, i)
        for i, enum in enumerate(message.enum_type):
            yield from self.enum(enum, f"{scope}{message.name}.", *path, 4, i)

    def enum(self, enum, scope, *path):
        yield f"#### {scope}{enum.name}"
        yield prose(self.comment(*path))
        rows = [(f"`{value.name}`", self.comment(*path, 2, i)) for i, value in enumerate(enum.value)]
        yield table(("value", "description"), rows)


def prose(comment):
    text = re.sub(r"(?m)^(Errors|Retry):", r"**\1:**", comment)
    text = re.sub(r"(?m)^- ([A-Z_]+)", r"- `\1`", text)
    text = re.sub(r"docs/([\w/-]+\.md)", r"[\1](../\1)", text)
    return re.sub(r"(?m)^(?!- )(.+)\n- ", r"\1\n\n- ", text)


def table(titles, rows):
    return "\n".join(f"| {' | '.join(map(prose, row))} |" for row in (titles, ["---"] * len(titles), *rows))


def link(type_name):
    name = type_name.removeprefix(".kvd.v1.")
    return f"`{name[1:]}`" if name == type_name else f"[{name}](#{name.lower().replace('.', '')})"


def type_of(field, message):
    for nested in message.nested_type:
        if nested.options.map_entry and field.type_name.endswith(f".{nested.name}"):
            return "map from {} to {}".format(*(type_of(each, nested) for each in nested.field))
    label = "repeated " if field.label == field.LABEL_REPEATED else "optional " if field.proto3_optional else ""
    scalar = FieldDescriptorProto.Type.Name(field.type).removeprefix("TYPE_").lower()
    return label + (link(field.type_name) if field.type_name else scalar)


@pytest.mark.core
def test_the_reference_is_up_to_date_and_has_the_errors_and_retry_note_of_each_method(folder):
    documented = {name for _, names in PAGES.values() for name in names}
    assert documented == {file.stem for file in PROTO.glob("kvd/v1/*.proto")}
    for page, (introduction, names) in PAGES.items():
        parts = [part for name in names for part in File(name, folder).markdown() if part]
        assert_generated(f"docs/reference/{page}", introduction + "".join(f"\n{part}\n" for part in parts))


@pytest.mark.core
def test_the_service_config_names_the_methods_that_are_safe_to_retry(folder):
    (config,) = json.loads((PROTO / "kvd/v1/service_config.json").read_text())["methodConfig"]
    safe = [method.name for method, comment in File("kv", folder).methods() if "\nRetry: Safe." in comment]
    assert config["name"] == [{"service": "kvd.v1.KV", "method": name} for name in safe]


@pytest.mark.needs("buf")
def test_buf_lint():
    subprocess.run(["buf", "lint"], cwd=PROTO, check=True)


@pytest.mark.needs("buf", "git")
def test_no_change_breaks_a_client_of_the_last_release(folder):
    subprocess.run(["buf", "breaking", "--against", extract(folder, "proto") / "proto"], cwd=PROTO, check=True)
