"""Records the flags of etcd's releases for config_test.cc and e2e/settings_test.py.

Run: python3 tests/unit/app/config/etcd_flags.py ETCD-3.4 ETCD-3.5 ETCD-3.6 ETCD-3.7 > tests/unit/app/config/etcd_flags.txt

Names and defaults come from `--help`. Each program is then asked which names and values it takes,
because a help text omits some flags, and shows some defaults that are no valid values.
"""

import collections
import re
import subprocess
import sys

# In no help text; see etcdmain/config.go and embed/config.go of etcd.
HIDDEN = """cluster-active-size cluster-remove-delay cluster-sync-interval config force max-result-buffer
max-retry-attempts peer-election-timeout peer-heartbeat-interval retry-interval snapshot test.coverprofile
test.outputdir v vv enable-grpc-gateway log-output experimental-downgrade-check-time downgrade-check-time
experimental-memory-mlock memory-mlock unsafe-no-fsync""".split()
NO_SETTINGS = {"version", "config-file"}


def run(program, *arguments):
    return subprocess.run([program, *arguments], stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)


def takes(program, argument):
    """With --version, etcd parses its flags and does not start."""
    done = run(program, argument, "--version")
    return done.returncode == 0 and "etcd Version" in done.stdout


def type_of(program, name):
    """None if the program has no such flag."""
    said = run(program, f"--{name}=?", "--version").stdout
    if "provided but not defined" in said:
        return None
    if "invalid boolean value" in said:
        return "switch"
    if "etcd Version" not in said:
        for kind, value in ("number", "1"), ("duration", "1s"), ("urls", "http://a:1"):
            if takes(program, f"--{name}={value}"):
                return kind
    return "text"


def main(programs):
    helps = {program: {} for program in programs}
    for program, defaults in helps.items():
        for name, rest in re.findall(r"^ +--([a-z0-9-]+)(.*)", run(program, "--help").stdout, re.M):
            defaults[name] = re.match(r" *(?:'(.*?)'|(\S*))", rest).expand(r"\1\2")
    names = {name for defaults in helps.values() for name in defaults}.union(HIDDEN) - NO_SETTINGS
    rows, versions = collections.defaultdict(list), []
    for program, defaults in helps.items():
        versions.append(re.search(r"etcd Version: (\S+)", run(program, "--version").stdout)[1])
        for name in names:
            if kind := type_of(program, name):
                default = defaults.get(name, "")
                if default and not takes(program, f"--{name}={default}"):
                    default = ""
                rows[name, kind, default].append(versions[-1][:3])
    print(f"# The flags of etcd {', '.join(versions)}, as etcd_flags.py has recorded them.")
    print("# Name, type, releases, and the default if the help text shows one.")
    for (name, kind, default), releases in sorted(rows.items()):
        print(name, kind, ",".join(releases), *filter(None, [default]))


if __name__ == "__main__":
    main(sys.argv[1:])
