"""Configurations with any number of entries of one kind. Several kinds can share a file.

A kind is a function of a folder and a range. It may write files, and returns its top-level keys and its sections.
"""

import json
import shutil
import subprocess

HASH = "{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ="


def key(name, pattern, numbers):
    """Returns a list with one item for each number, which replaces `@`."""
    return f"{name} = {json.dumps([pattern.replace('@', str(number)) for number in numbers])}\n"


def each(pattern, numbers):
    return "".join(pattern.replace("@", str(number)) + "\n" for number in numbers)


def networks(name, numbers):
    return f"{name} = {json.dumps([f'10.{number // 256}.{number % 256}.0/24' for number in numbers])}\n"


def app(name, keys=""):
    """Returns an application that runs no process."""
    return f'[app.{name}]\nhost = "{name}.test"\nfiles = "site"\n{keys}\n'


def routes(name, keys, numbers):
    return each(f"[[app.{name}.route]]\n{keys}", numbers)


def applications(_, numbers):
    return "", each(app("plain@", 'redirect = "other@.test"'), numbers) + each(app("other@"), numbers)


def included_files(folder, numbers):
    (folder / "included").mkdir()
    for number in numbers:
        (folder / f"included/{number}.toml").write_text(app(f"included{number}"))
    return 'include = "included/*.toml"\n', ""


def hosts_and_redirects(_, numbers):
    lists = key("host", "old@.test", numbers) + key("redirect", "old@.test new@.test", numbers)
    return "", f"[app.moved]\n{lists}"


def hosts_and_routes(_, numbers):
    sections = each('[app.part@]\nhost = "many@.test"\npath = "/p@"\nfiles = "site"', numbers)
    many = f'[app.many]\nfiles = "site"\n{key("host", "many@.test", numbers)}'
    return "", sections + many + routes("many", 'path = "/p@/a"\nrespond = 204', numbers)


def guarded_routes(_, numbers):
    guarded = routes("guarded", 'path = "/a@"\nallow = "10.0.0.0/8"', numbers)
    return "", app("guarded", networks("deny", numbers)) + guarded + guarded


def patterns(_, numbers):
    kinds = ["pattern = '^/a@/'", r"pattern = '\.x@$'", "path = '/b@'"]
    return "", app("patterns") + "".join(routes("patterns", f"{kind}\nrespond = 204", numbers) for kind in kinds)


def paths_of_a_route(_, numbers):
    route = f'[[app.paths.route]]\n{key("path", "/a@", numbers)}deny = "all"\nrespond = 204\n'
    alternatives = "|".join(f"a{number}" for number in numbers)
    return "", app("paths") + route + route + f"[[app.paths.route]]\npattern = '^/({alternatives})/'\n"


def routes_to_applications(_, numbers):
    inner = each('[app.inner@]\ninternal = true\nreplica-command = "true"\nreplicas = 0', numbers)
    return "", inner + app("outer") + routes("outer", 'path = "/a@"\napp = "inner@"', numbers)


def headers(_, numbers):
    lists = [key(f"{kind}-header", "X-@: $unknown_@", numbers) for kind in ["request", "response", "file"]]
    return "", app("headers", "".join(lists))


def inherited_rules(_, numbers):
    lists = networks("deny", numbers) + key("redirect", "/old@ /new@", numbers)
    lists += key("request-header", "X-@: a", numbers) + key("response-header", "X-@: b", numbers)
    own = routes("heir0", 'path = "/a@"\nresponse-header = "X-Own: c"', numbers)
    return lists, each(app("heir@"), numbers) + own


def users(folder, numbers):
    (folder / "users").write_text(each(f"user@:{HASH}", numbers))
    return "", each(app("private@", 'basic-auth-file = "users"'), numbers)


def tokens(folder, numbers):
    for name in ["writers", "readers"]:
        (folder / name).write_text(each(f"{name}-0123456789-@", numbers))
        (folder / name).chmod(0o600)
    keys = 'auth-file = "writers"\nread-token-file = "readers"\n' + key("host-name", "admin@.test", numbers)
    return keys, each(app("watched@"), numbers)


def variables(_, numbers):
    """Needs `environment`. Each rule causes a warning, in which the values must be concealed."""
    rules = key("request-header", "X-@: ${LARGE_@} $unknown_@", numbers)
    long_rule = "".join(f"${{LARGE_{number}}}" for number in numbers)
    return "", app("variables", f'{rules}response-header = "~X-Long: {long_rule} -> b"')


def environment(numbers):
    return {f"LARGE_{number}": f"value-{number}" for number in numbers}


def env_lines(folder, numbers):
    (folder / "env").write_text(each('# @\nA@=${LARGE_@}\nB@="${NO@:-${A@:+b}}"', numbers))
    return "", '[app.env]\nhost = "env.test"\nreplica-command = "true"\nreplicas = 0\nreplica-env-file = "env"\n'


def directories(folder, numbers):
    for number in numbers:
        (folder / f"tree/{number}").mkdir(parents=True)
        (folder / f"tree/{number}/link").symlink_to(folder / "site")
    own = routes("tree", 'path = "/a@"\nfiles = "tree/@"', numbers)
    return "", app("tree") + own + routes("tree", 'path = "/b@"\nfiles = "tree"', numbers)


def certificates(folder, numbers):
    command = "openssl req -x509 -newkey ed25519 -nodes -subj /CN=a -addext subjectAltName=DNS:*.test"
    options = ["-keyout", "key.pem", "-out", "chain.pem"]
    subprocess.run([*command.split(), *options], cwd=folder, check=True, capture_output=True)
    for number in numbers:
        shutil.copy(folder / "chain.pem", folder / f"chain{number}.pem")
    keys = key("tls-cert", "chain@.pem", numbers) + key("tls-key", "key.pem", numbers) + "tls-port = 0\n"
    return keys, each(app("secure@"), numbers)


def addresses(_, numbers):
    return "", f'[app.addresses]\nhost = "addresses.test"\n{key("replica-address", "unix:socket@", numbers)}'


KINDS = [
    *(applications, hosts_and_redirects, hosts_and_routes, guarded_routes, patterns, paths_of_a_route),
    *(routes_to_applications, headers, inherited_rules, users, tokens, variables, env_lines, directories),
    *(certificates, addresses, included_files),
]


def write(folder, kinds, count):
    """Writes balancer.toml, and returns the environment variables that it needs."""
    (folder / "site").mkdir(parents=True)
    keys, sections = zip(*(kind(folder, range(count)) for kind in kinds), strict=True)
    (folder / "balancer.toml").write_text('state-directory = "state"\n' + "".join(keys + sections))
    return environment(range(count))
