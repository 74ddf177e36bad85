"""Generates the man pages, kvd.yaml, docs/reference/flags.md and docs/reference/kvctl.md from the output of --help.

This keeps the programs' flag tables the single source of these texts.
"""

import dataclasses
import functools
import re
import textwrap

from libraries import run

# A flag, with its description in the same line or in the next one.
FLAG = re.compile(r"^ {2,6}(?P<title>(?:-\w, )?--\S+(?: \S+)*)(?: {3,}|\n {6})(?P<help>\S.*)$", re.M)
COMMAND = re.compile(r"^  (?P<title>[a-z][\w-]*) {2,}(?P<help>\S.*)$", re.M)
DATA_DIR = "/var/lib/kvd"


@dataclasses.dataclass
class Setting:
    name: str
    default: str  # A value, or a description of it.
    help: str

    def has_literal_default(self):
        return self.default not in ("none", "any") and not re.search(r"[ <]", self.default)


def settings_of(binaries):
    """The settings of kvd, by the title of their group."""
    groups = {}
    for paragraph in run(binaries / "kvd", "--help-all").split("\n\n"):
        for flag in FLAG.finditer(paragraph):
            if named := re.fullmatch(r"--(\S+) \[(.*)\]", flag["title"]):
                title = paragraph.strip().split(":\n")[0]
                groups.setdefault(title, []).append(Setting(named[1], named[2], flag["help"]))
    return groups


def sentence(text):
    """Begins with a capital letter, unless the text begins with a value such as `new:`."""
    return (text if re.match(r"\w+:", text) else text[0].upper() + text[1:]) + ("" if text.endswith(".") else ".")


def config_file(binaries):
    text = textwrap.dedent("""\
        # kvd configuration file. To apply changes, run: systemctl restart kvd
        #
        # Each setting is shown with its default; uncomment it to change it. An empty value selects the
        # default, but is an error if that would leave a protection off, as for auth-root-password-file.
        # Each setting is also a command-line flag; see man kvd.
        #
        # By default, kvd runs a single-member cluster that is only reachable from this machine. To set up a
        # secure three-member cluster, run this command once:
        #
        #     kvctl init host1 host2 host3
        #
        # It generates a replacement for this file for each machine and prints the next steps. See
        # /usr/share/doc/kvd/docs/operate/install.md.
        """)
    for title, settings in settings_of(binaries).items():
        if title == "Other":  # These name files with settings, which such a file cannot do.
            continue
        text += f"\n# ---- {title} ".ljust(101, "-") + "\n"
        for setting in settings:
            text += f"\n# {sentence(setting.help)}"
            if setting.name == "data-dir":
                text += f"\ndata-dir: {DATA_DIR}\n"
            elif setting.has_literal_default():
                text += f"\n#{setting.name}: {yaml_value(setting.default)}\n"
            else:
                text += f" Default: {setting.default}.\n#{setting.name}:\n"
    return text


def yaml_value(text):
    return text if text[0].isalnum() or text[0] == "/" else f'"{text}"'


def flags_page(binaries):
    def cell(text):
        return re.sub(r"([<*|\[])", r"\\\1", text)

    text = textwrap.dedent("""\
        # kvd flags

        <!-- Generated from kvd --help-all: KVD_REWRITE=1 pytest tests/system/package/generated_test.py -->

        You can also set each flag in the YAML file given by `--config-file` (`/etc/kvd/kvd.yaml` if you use the
        package) or as an environment variable. For example, `--data-dir` becomes `data-dir:` in the file and
        `KVD_DATA_DIR` in the environment. Lists are comma-separated. `kvd --help-all` also shows the etcd flags
        that kvd accepts and ignores.
        """)
    for title, settings in settings_of(binaries).items():
        text += f"\n## {title}\n\n| Flag | Default | Description |\n|---|---|---|\n"
        for setting in settings:
            default = f"`{setting.default}`" if setting.has_literal_default() else cell(setting.default)
            text += f"| `--{setting.name}` | {default} | {cell(setting.help)} |\n"
    return text


def escaped(text):
    text = text.replace("\\", r"\e").replace("-", r"\-").replace("'", r"\(aq").replace("`", r"\(ga")
    return re.sub(r"^\.", r"\\&.", text, flags=re.M)


def roff(help_text):
    """Converts a help page: lists of flags and commands, indented examples, and plain paragraphs."""
    text = ""
    for paragraph in filter(str.strip, help_text.strip("\n").split("\n\n")):
        paragraph = paragraph.strip("\n")
        title, _, rest = paragraph.partition("\n")
        entries = next((list(form.finditer(rest)) for form in (FLAG, COMMAND) if not form.sub("", rest).strip()), [])
        if entries:
            text += f".PP\n.B {escaped(title)}\n"
            text += "".join(f".TP\n\\fB{escaped(entry['title'])}\\fR\n{escaped(entry['help'])}\n" for entry in entries)
        else:
            body = re.sub(r"(?:^ .*\n)+", lambda lines: f".EX\n{lines[0]}.EE\n", escaped(paragraph) + "\n", flags=re.M)
            text += f".PP\n{body}"
    return text


def man_page(name, section, version, summary, body):
    return (
        f'.TH {name.upper()} {section} "" "kvd {version}"\n.nh\n.ad l\n'
        f".SH NAME\n{name} \\- {summary}\n{body}"
        f".SH SEE ALSO\n.BR {'kvctl (1),' if name == 'kvd' else 'kvd (1),'}\n/usr/share/doc/kvd/docs/README.md\n"
    )


def kvd_page(binaries, version):
    body = f".SH DESCRIPTION\n{roff(run(binaries / 'kvd', '--help-all'))}" + textwrap.dedent(f"""\
        .SH FILES
        .TP
        /etc/kvd/kvd.yaml
        Configuration file for the kvd service.
        .TP
        /etc/kvd/environment
        Optional environment variables for the service, such as S3 credentials.
        .TP
        {DATA_DIR}
        Data directory. It is kept when the package is removed or purged.
        .SH EXIT STATUS
        0 after SIGTERM or SIGINT, or if the member was removed from its cluster.
        1 if kvd cannot start or continue.
        2 if the configuration is invalid, if the data directory belongs to etcd or has an unsupported version,
        or if root starts kvd on another user's data.
        """)
    return man_page("kvd", 1, version, "replicated key-value store with the etcd v3 API", body)


def kvctl_commands(binaries, path=()):
    """Yields the words of each command with its help page, parents first."""
    text = run(binaries / "kvctl", *path, "--help")
    yield path, re.sub(r"^Run `kvctl .*\n", "", text, flags=re.M)
    for command in COMMAND.finditer(text.split("\nUsage:\n")[1]):
        yield from kvctl_commands(binaries, (*path, command["title"]))


@functools.cache
def kvctl_page(binaries, version):
    (_, overview), *commands = kvctl_commands(binaries)
    body = f".SH DESCRIPTION\n{roff(overview)}.SH OPTIONS\n{roff(run(binaries / 'kvctl', 'options'))}.SH COMMANDS\n"
    body += "".join(f".SS kvctl {escaped(' '.join(path))}\n{roff(text)}" for path, text in commands)
    return man_page("kvctl", 1, version, "command-line client for kvd and other etcd v3 API servers", body)


def kvctl_reference(binaries):
    def section(heading, help_text):
        lines = "".join(f"{line.rstrip()}\n" for line in help_text.strip().splitlines())
        return f"\n{heading}\n\n```text\n{lines}```\n"

    (_, overview), *commands = kvctl_commands(binaries)
    text = textwrap.dedent("""\
        # kvctl reference

        <!-- Generated from kvctl --help: KVD_REWRITE=1 pytest tests/system/package/generated_test.py -->

        This page lists the help text for every command. See the [kvctl guide](../develop/kvctl.md) for an introduction and the
        [exit codes](../develop/kvctl.md#reference).
        """)
    text += section("## Overview", overview) + section("## Global flags", run(binaries / "kvctl", "options"))
    for path, help_text in commands:
        text += section(f"{'#' * (len(path) + 1)} kvctl {' '.join(path)}", help_text)
    return text
