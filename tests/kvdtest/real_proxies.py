"""Starts nginx or HAProxy in front of a cluster."""

import re
import subprocess

from kvdtest.cluster import await_condition, kvctl
from kvdtest.ports import free_ports


def start_proxy(stack, cluster, program, settings):
    """Replaces the addresses in `settings` with those of the test. Returns the proxy's endpoint."""
    (port,) = free_ports(1)
    endpoint = f"127.0.0.1:{port}"
    for number, member in enumerate(cluster.members, 1):
        settings = settings.replace(f"host{number}:2379 check port 2381", f"{member.endpoint} check port {member.admin_port}")
        settings = settings.replace(f"host{number}:2379", member.endpoint)
    settings, replaced = re.subn(r"(listen|bind) :?2379\b", rf"\1 {endpoint}", settings)
    assert replaced == 1 and "host" not in settings
    file = cluster.folder / f"{port}.conf"
    if program == "nginx":
        kinds = "client_body", "proxy", "fastcgi", "uwsgi", "scgi"
        paths = "".join(f"{kind}_temp_path {file}.{kind};" for kind in kinds)
        settings = f"daemon off; master_process off; pid {file}.pid; events {{}} http {{ access_log off; {paths} {settings} }}"
    file.write_text(settings)
    options = ["-e", "stderr", "-c"] if program == "nginx" else ["-db", "-f"]
    process = stack.enter_context(subprocess.Popen([program, *options, file]))
    stack.callback(process.kill)
    await_condition(program, lambda: kvctl("put", "k", "v", endpoints=endpoint, check=False).returncode == 0)
    return endpoint
