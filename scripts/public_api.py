#!/usr/bin/env python3
"""Checks that the published crates keep the public items that programs use.

    scripts/public_api.py           fails if an item of a release was removed or changed, or a new one is not listed
    scripts/public_api.py accept    lists the new items in tests/compatibility/unreleased/api; all else still fails

Each folder of tests/compatibility has what one release added, one file per crate. The current items
come from rustdoc's JSON. A type or trait may be renamed or move to another crate if the old path
stays, as a deprecated alias or a re-export. Bounds may be loosened, except in a trait. A reusable
crate must export the types of its signatures. No C++ is compiled, but libclang is needed.
"""

import difflib
import json
import os
import re
import subprocess
import sys
from pathlib import Path

from exported_types import unexported_types
from loosened_bounds import loosens

ROOT = Path(__file__).resolve().parent.parent
LISTS = ROOT / "tests/compatibility"
UNRELEASED = LISTS / "unreleased/api"
# The version of rustdoc's JSON for which this was written. Others work as long as they are similar.
FORMAT = 57
# Programs rely on these of the traits that the compiler implements automatically.
AUTO_TRAITS = {"Send", "Sync"}
STANDARD = {"std", "core", "alloc"}
# Prefix of a required item of a trait. A new one breaks existing implementations.
DEMAND = "demands "
# The line of an exhaustive type. A new field or variant breaks literals and matches.
WHOLE = "can be written and matched in full"
# In the path of all that is generated from protobuf files.
GENERATED = "::pb::"
# Public for the simulator only. Each new mechanism adds a variant to its enum of bugs.
UNPROMISED = "dynamokv_storage::planted"


class Crate:
    """The public items of a crate, each with one line per feature."""

    def __init__(self, document, documents, items, foreign=False):
        self.index = document["index"]
        self.paths = document["paths"]
        self.documents = documents
        self.items = items
        # Items of the other published crates that this one has under its own names.
        self.reexported = {}
        self.renamed = {}
        self.root = document["root"]
        self.name = self.index[str(self.root)]["name"]
        # Crates whose types are named without the crate. Items read for another crate name this one.
        self.unnamed = STANDARD | {"$crate"} | (set() if foreign else {self.name})
        # Crate and id of the definition of each struct and enum, re-exported ones too.
        self.definitions = {}
        # Types whose authors chose to make them exhaustive.
        self.closed = set()

    def read(self):
        self.module(self.index[str(self.root)], self.name, {self.root})
        return self

    # -- Items

    def module(self, module, path, within):
        lines = self.items.setdefault(f"mod {path}", set())
        for child in module["inner"]["module"]["items"]:
            self.item(self.index[str(child)], path, lines, within)

    def item(self, item, path, lines, within):
        (kind, inner), name = next(iter(item["inner"].items())), item["name"]
        here = f"{path}::{name}"
        if kind == "use":
            self.use(inner, path, lines, within)
        elif kind == "module":
            if item["id"] not in within and here != UNPROMISED:
                self.module(item, here, within | {item["id"]})
        elif kind in ("struct", "union", "enum", "trait"):
            getattr(self, "trait" if kind == "trait" else "data")(item, kind, inner, here)
        elif kind == "function":
            self.add_function(name, inner, lines)
        elif kind == "type_alias":
            if item["deprecation"] and "resolved_path" in inner["type"]:
                self.rename(name, inner["type"]["resolved_path"]["id"], path)
            lines.add(f"type {name}{self.generics(inner['generics'])} = {self.type(inner['type'])}")
        elif kind == "constant":
            lines.add(f"const {name}: {self.type(inner['type'])}")
        elif kind == "static":
            lines.add(f"static {name}: {self.type(inner['type'])}")
        elif kind in ("macro", "proc_macro"):
            lines.add(f"macro {name}!")

    def use(self, use, path, lines, within):
        target = self.index.get(str(use["id"]))
        if target is None:  # From another crate, which has its own file.
            source = self.paths.get(str(use["id"]), {}).get("path", [use["source"]])
            self.reexport(use, source, path)
            name = f"{source[0]}::{source[-1]}" if source[1:] else source[0]
            lines.add(f"use {name}::*" if use["is_glob"] else f"use {name} as {use['name']}")
        elif not use["is_glob"]:
            if use["name"] != target["name"] and next(iter(target["inner"])) in ("struct", "enum", "trait"):
                self.rename(use["name"], use["id"], path)
            self.item({**target, "name": use["name"]}, path, lines, within)
        elif "module" in target["inner"] and use["id"] not in within:
            for child in target["inner"]["module"]["items"]:
                self.item(self.index[str(child)], path, lines, within | {use["id"]})
        elif "enum" in target["inner"]:
            lines.update(f"use {target['name']}::{self.index[str(each)]['name']}" for each in target["inner"]["enum"]["variants"])

    def reexport(self, use, source, path):
        """Reads an item of another published crate: it may have been one of this crate before."""
        document = self.documents.get(source[0]) if source[1:] or use["is_glob"] else None
        own = document["paths"].items() if document else []
        places = {tuple(item["path"]): each for each, item in own if item["crate_id"] == 0}
        # The path through private modules, or the public one.
        found = places.get(tuple(source), places.get((source[0], source[-1])))
        target = document["index"].get(found) if found else None
        if target is None:
            return
        items = {}
        other = Crate(document, self.documents, items, foreign=True)
        lines = items.setdefault(f"mod {path}", set())
        if use["is_glob"] and "module" in target["inner"]:
            for child in target["inner"]["module"]["items"]:
                other.item(other.index[str(child)], path, lines, set())
        else:
            other.item({**target, "name": use["name"]}, path, lines, set())
        self.definitions.update(other.definitions)
        for item, lines in items.items():
            # An implementation that has stayed here names the types of this crate without it.
            stayed = {line.replace(f"{self.name}::", "") for line in lines if line.startswith("impl")}
            self.reexported.setdefault(item, set()).update(lines, stayed)
            kind, name = item.split("<")[0].split(" ")[:2]
            aliases = [name_of(line).removeprefix("type ") for line in lines if line.startswith("type ")]
            for name in aliases if kind == "mod" else [name.split("::")[-1]]:
                self.renamed[name] = f"{source[0]}::{target['name'] if name == use['name'] else name}"
        # Its own former names, some of which may be of a third crate.
        for item, lines in other.reexported.items():
            self.reexported.setdefault(item, set()).update(lines)
        self.renamed.update({old: new if "::" in new else f"{source[0]}::{new}" for old, new in other.renamed.items()})

    def rename(self, old, target, path):
        """Stores `old` as a former name of the type or trait `target`, of this or another published crate."""
        source = self.paths.get(str(target), {}).get("path", [])
        if source and source[0] == self.name:
            self.renamed[old] = source[-1]
        elif source:
            self.reexport({"name": old, "is_glob": False}, source, path)

    def data(self, item, kind, inner, path):
        lines = self.items.setdefault(f"{kind} {path}{self.generics(inner['generics'])}", set())
        self.definitions[path] = (self.name, item["id"])
        if "clippy::exhaustive_" in str(item["attrs"]):
            self.closed.add(path)
        whole = "non_exhaustive" not in item["attrs"]
        if kind == "enum":
            for each in inner["variants"]:
                variant = self.index[str(each)]
                shape = variant["inner"]["variant"]["kind"]
                lines.add(f"variant {variant['name']}")
                self.fields(shape, f"{variant['name']}.", lines)
                if "non_exhaustive" in variant["attrs"]:
                    lines.add(f"open {variant['name']}")
        else:
            whole &= self.fields(inner["kind"] if kind == "struct" else {"plain": inner}, "", lines)
        if whole:
            lines.add(WHOLE)
        for each in inner["impls"]:
            self.implementation(self.index[str(each)]["inner"]["impl"], lines)
        if self.name not in self.unnamed:
            self.implementations_elsewhere(f"{self.name}::{self.index[str(item['id'])]['name']}", lines)

    def implementations_elsewhere(self, name, lines):
        """Adds what other crates implement for the type `name`, or from it: that may stay behind when it moves."""
        for crate, document in self.documents.items():
            if crate != self.name:
                if "mentions" not in document:
                    document["mentions"] = Crate(document, self.documents, {}, foreign=True).mentions()
                lines.update(document["mentions"].get(name, ()))

    def mentions(self):
        """Returns the implementations of traits in this crate, by each type that they name."""
        found = {}
        for item in self.index.values():
            impl = item["inner"].get("impl")
            if impl and impl["trait"] and item["crate_id"] == 0 and not impl["is_synthetic"] and not impl["blanket_impl"]:
                lines = set()
                self.implementation(impl, lines)
                for name in re.findall(r"\w+::\w+", f"{self.type(impl['for'])} {self.arguments(impl['trait']['args'])}"):
                    found.setdefault(name, set()).update(lines)
        return found

    def fields(self, shape, prefix, lines):
        """Adds the public fields. Returns whether all are public."""
        if not isinstance(shape, dict):
            return True
        (kind, fields), = shape.items()
        if kind == "tuple":
            whole, fields = None not in fields, [each for each in fields if each is not None]
        else:
            whole, fields = not fields["has_stripped_fields"], fields["fields"]
        for each in fields:
            field = self.index[str(each)]
            lines.add(f"field {prefix}{field['name']}: {self.type(field['inner']['struct_field'])}")
        return whole

    def trait(self, _item, _kind, inner, path):
        lines = self.items.setdefault(f"trait {path}{self.generics(inner['generics'])}", set())
        for bound in inner["bounds"]:
            lines.update([f"is {self.bound(bound)}", f"{DEMAND}{self.bound(bound)}"])
        for each in inner["items"]:
            item = self.index[str(each)]
            (kind, member), name = next(iter(item["inner"].items())), item["name"]
            if kind == "function":
                self.add_function(name, member, lines)
                provided = member["has_body"]
            elif kind == "assoc_type":
                bounds = " + ".join(sorted(map(self.bound, member["bounds"])))
                lines.add(f"type {name}{self.generics(member['generics'])}: {bounds}")
                provided = member["type"] is not None
            else:
                lines.add(f"const {name}: {self.type(member['type'])}")
                provided = member["value"] is not None
            # Only servers implement the generated gRPC traits, so a new method breaks no client.
            if not provided and GENERATED not in path:
                lines.add(f"{DEMAND}{name}")

    def implementation(self, impl, lines):
        generics, of = self.generics(impl["generics"]), impl["trait"]
        if of is None:
            where = f" for {generics} {self.type(impl['for'])}" if generics else ""
            for each in impl["items"]:
                item = self.index.get(str(each))
                if item is None or item["visibility"] != "public":
                    continue
                (kind, member), = item["inner"].items()
                if kind == "function":
                    self.add_function(item["name"], member, lines, where)
                elif kind == "assoc_const":
                    lines.add(f"const {item['name']}: {self.type(member['type'])}{where}")
            return
        name = self.named(of)
        # No program can call `drop` of the trait, so it may move into a field.
        if impl["blanket_impl"] is not None or impl["is_negative"] or name in ("StructuralPartialEq", "Drop"):
            return
        if impl["is_synthetic"]:
            lines.update({f"impl {name}"} & {f"impl {each}" for each in AUTO_TRAITS})
            return
        types = [self.index[str(each)] for each in impl["items"] if str(each) in self.index]
        types = [
            f"{each['name']} = {self.type(each['inner']['assoc_type']['type'])}"
            for each in types
            if "assoc_type" in each["inner"]
        ]
        # Implementations for references need the whole type.
        to = impl["for"]
        to = "" if "resolved_path" in to else f" for {self.type(to)}"
        lines.add(f"impl{generics} {name}{to}" + (f" with {', '.join(types)}" if types else ""))

    # -- Types, without the names of arguments and modules, which may change.

    def add_function(self, name, function, lines, of=""):
        lines.add(self.function(name, function) + of)
        if function["header"]["is_const"]:  # On its own line, because `const` may be added later.
            lines.add(f"const fn {name}")

    def function(self, name, function):
        signature, header = function["sig"], function["header"]
        words = [word for word in ("async", "unsafe") if header[f"is_{word}"]]
        inputs = []
        for argument, kind in signature["inputs"]:
            shown = self.type(kind)
            inputs.append(shown.replace("Self", "self") if argument == "self" else shown)
        output = signature["output"]
        output = f" -> {self.type(output)}" if output else ""
        words = " ".join([*words, "fn"])
        return f"{words} {name}{self.parameters(function['generics'])}({', '.join(inputs)}){output}{self.where(function['generics'])}"

    def generics(self, generics):
        return self.parameters(generics) + self.where(generics)

    def parameters(self, generics):
        parameters = []
        for parameter in generics["params"]:
            (kind, details), = parameter["kind"].items()
            if kind == "const":
                parameters.append(f"const {parameter['name']}: {self.type(details['type'])}")
            elif kind == "lifetime":
                parameters.append(parameter["name"])
            elif not details["is_synthetic"]:
                default = f" = {self.type(details['default'])}" if details["default"] else ""
                parameters.append(self.bounded(parameter["name"], details["bounds"]) + default)
        return f"<{', '.join(parameters)}>" if parameters else ""

    def where(self, generics):
        where = []
        for predicate in generics["where_predicates"]:
            (kind, details), = predicate.items()
            if kind == "bound_predicate":
                where.append(self.bounded(self.type(details["type"]), details["bounds"]))
            elif kind == "lifetime_predicate":
                where.append(f"{details['lifetime']}: {' + '.join(details['outlives'])}")
            else:
                where.append(f"{self.type(details['lhs'])} == {self.term(details['rhs'])}")
        return f" where {', '.join(sorted(where))}" if where else ""

    def bounded(self, name, bounds):
        return f"{name}: {' + '.join(sorted(map(self.bound, bounds)))}" if bounds else name

    def bound(self, bound):
        (kind, details), = bound.items()
        if kind == "trait_bound":
            return {"none": "", "maybe": "?"}.get(details["modifier"], "") + self.named(details["trait"])
        return details if kind == "outlives" else kind

    def named(self, path):
        """Returns crate and name of a type or trait, which do not change when it moves to another module."""
        *modules, name = self.paths.get(str(path["id"]), {}).get("path") or path["path"].split("::")
        if modules and modules[0] not in self.unnamed:
            name = f"{modules[0]}::{name}"
        elif name == "Error" and modules and modules[0] in STANDARD:
            name = f"{modules[1]}::{name}"  # Ambiguous without its module.
        return name + self.arguments(path["args"])

    def arguments(self, arguments):
        if not arguments or not isinstance(arguments, dict):
            return ""
        (kind, details), = arguments.items()
        if kind == "parenthesized":
            output = f" -> {self.type(details['output'])}" if details["output"] else ""
            return f"({', '.join(map(self.type, details['inputs']))}){output}"
        shown = []
        for argument in details["args"]:
            if argument != "infer" and "lifetime" in argument:
                shown += [] if argument["lifetime"] == "'_" else [argument["lifetime"]]
            else:
                shown.append("_" if argument == "infer" else self.term(argument))
        for constraint in details["constraints"]:
            (binding, value), = constraint["binding"].items()
            right = f" = {self.term(value)}" if binding == "equality" else f": {' + '.join(map(self.bound, value))}"
            shown.append(constraint["name"] + right)
        return f"<{', '.join(shown)}>" if shown else ""

    def term(self, term):
        return self.type(term["type"]) if "type" in term else term.get("const", term.get("constant", {})).get("expr", "_")

    def associated(self, path):
        """Returns what `<A as B>::C` stands for, if `A` is a type of this crate without parameters."""
        owner = self.index.get(str(path["self_type"].get("resolved_path", {}).get("id")))
        data = owner["inner"].get("struct") or owner["inner"].get("enum") if owner and path["trait"] else None
        for each in data["impls"] if data and not data["generics"]["params"] else []:
            impl = self.index[str(each)]["inner"]["impl"]
            if impl["trait"] and self.named(impl["trait"]) == self.named(path["trait"]):
                for member in (self.index.get(str(member)) for member in impl["items"]):
                    if member and member["name"] == path["name"]:
                        return member["inner"]["assoc_type"]["type"]
        return None

    def type(self, kind):
        if kind == "infer":
            return "_"
        (kind, inner), = kind.items()
        match kind:
            case "resolved_path":
                return self.named(inner)
            case "generic" | "primitive":
                return inner
            case "tuple":
                return f"({', '.join(map(self.type, inner))})"
            case "slice":
                return f"[{self.type(inner)}]"
            case "array":
                return f"[{self.type(inner['type'])}; {inner['len']}]"
            case "borrowed_ref" | "raw_pointer":
                sign = "&" if kind == "borrowed_ref" else "*"
                lifetime = f"{inner['lifetime']} " if inner.get("lifetime") not in (None, "'_") else ""
                return f"{sign}{lifetime}{'mut ' if inner['is_mutable'] else ''}{self.type(inner['type'])}"
            case "impl_trait":
                return f"impl {' + '.join(sorted(map(self.bound, inner)))}"
            case "dyn_trait":
                traits = sorted(self.named(each["trait"]) for each in inner["traits"])
                return f"dyn {' + '.join(traits + [inner['lifetime']] * bool(inner['lifetime']))}"
            case "qualified_path":
                if defined := self.associated(inner):
                    return self.type(defined)
                of = inner["trait"]
                owner = self.type(inner["self_type"])
                return f"{owner}::{inner['name']}" if not of or not self.named(of) else f"<{owner} as {self.named(of)}>::{inner['name']}"
            case "function_pointer":
                signature = inner["sig"]
                output = f" -> {self.type(signature['output'])}" if signature["output"] else ""
                return f"fn({', '.join(self.type(each) for _, each in signature['inputs'])}){output}"
        return kind


# -- Lists


def write(items):
    return "".join(
        f"{item}\n" + "".join(f"    {line}\n" for line in sorted(lines)) for item, lines in sorted(items.items())
    )


def read(text):
    items = {}
    for line in text.splitlines():
        if line.startswith("    "):
            lines.add(line.strip())
        else:
            lines = items.setdefault(line, set())
    return items


def new_names(crate, renamed):
    """Returns a function that replaces all former names of types and traits in a line of `crate`."""
    names = {
        f"{of}::{old}": new if "::" in new else f"{of}::{new}" for of, types in renamed.items() for old, new in types.items()
    }
    names.update(renamed[crate])
    longest_first = sorted(names, key=len, reverse=True)
    pattern = re.compile(rf"(?<![\w:])({'|'.join(longest_first)})\b(?!::| = )")

    def current(line):
        # Names of functions, fields and variants are not names of types.
        own = 0 if line.startswith(("struct ", "enum ", "union ", "trait ", "is ", "use ", DEMAND)) else len(name_of(line))
        own = 0 if line.startswith("impl") else own
        return line[:own] + pattern.sub(lambda found: names[found[0]], line[own:])

    return current


def with_new_names(items, current):
    result = {}
    for item, lines in items.items():
        result.setdefault(current(item), set()).update(map(current, lines))
    return result


def name_of(line):
    """Returns the item that a line describes: `fn get` for `fn get(&self) -> u8`."""
    return line if line.startswith("impl") else re.split(r"[(<:=]", line)[0].strip()


def losses(accepted, items, reexported):
    for item, lines in accepted.items():
        # An implementation of a trait may rely on the bounds of its methods.
        keeps = str.__eq__ if item.startswith("trait ") else loosens
        found = [new for each in (items, reexported) for name, new in each.items() if keeps(name, item)]
        if not found:
            yield f"{item} was removed"
            continue
        now = set().union(*found)
        for line in sorted(line for line in lines - now if not line.startswith(DEMAND)):
            if any(keeps(each, line) for each in now):
                continue
            instead = [each for each in now - lines if name_of(each) == name_of(line)]
            yield f"{item}: `{line}` is " + (f"now `{instead[0]}`" if instead else "removed")
        for line in sorted(line for line in now - lines if line.startswith(DEMAND)):
            yield f"{item}: implementations now need `{line.removeprefix(DEMAND)}`"


def path_of(item):
    """Returns `a::B` for `struct a::B<T>`."""
    return item.split("<")[0].split(" ")[1]


def members(lines):
    return {name_of(line) for line in lines if line.startswith(("field ", "variant ", "open ")) or line == WHOLE}


def released_members(crate, known, current):
    """Returns the released fields and variants of each type that `crate` has or re-exports, by its definition."""
    for item in [*crate.items, *crate.reexported]:
        if item.startswith(("struct ", "enum ")) and current(item) in known:
            yield crate.definitions[path_of(item)], members(known[current(item)])


def exhaustive_types(crates, before):
    """Finds the handwritten exhaustive types that are new or have grown, wherever they were released."""
    for crate in crates:
        for item, lines in crate.items.items():
            path, now = path_of(item), members(lines)
            if GENERATED in path or not item.startswith(("struct ", "enum ")):
                continue
            known = before.get(crate.definitions[path])
            if known is None:
                if WHOLE in now and len(now) > 1 and path not in crate.closed:
                    yield f"{item} is new and could never grow: make it #[non_exhaustive]"
                continue
            for member in sorted(now - known - {WHOLE}):
                kind, name = member.split(" ")
                variant = name.split(".")[0]
                if kind == "open":
                    breaks = f"variant {variant}" in known
                elif "." in name:
                    breaks = f"variant {variant}" in known and f"open {variant}" not in known
                else:
                    breaks = WHOLE in known
                if breaks:
                    yield f"{item}: `{member}` is new, and breaks literals and matches"


def additions(items, released, current):
    """Returns what no release lists. A new name of an old type is new, its members are not."""
    added, known = {}, with_new_names(released, current)
    for item, lines in items.items():
        same = {line for line in lines if not line.startswith("use ") and current(line) in known.get(current(item), ())}
        new = lines - same - released.get(item, set())
        if new or item not in released:
            added[item] = new
    return added


def releases():
    """Returns the items of all releases together, by crate."""
    released = {}
    for path in LISTS.glob("*/api/*.txt"):
        if path.parent != UNRELEASED:
            for item, lines in read(path.read_text()).items():
                released.setdefault(path.stem, {}).setdefault(item, set()).update(lines)
    return released


def documents():
    """Returns rustdoc's JSON for each published library."""
    asked = ["cargo", "metadata", "--no-deps", "--format-version", "1"]
    metadata = json.loads(subprocess.run(asked, cwd=ROOT, check=True, capture_output=True).stdout)
    libraries = sorted(
        target["name"]
        for package in metadata["packages"]
        if package["publish"] != []
        for target in package["targets"]
        if "lib" in target["kind"]
    )
    # JSON output is unstable. The option is for rustdoc only, because a global one would rebuild all dependencies.
    flags = f"-Zunstable-options --output-format json {os.environ.get('RUSTDOCFLAGS', '--cap-lints allow')}"
    env = {**os.environ, "RUSTDOC": str(ROOT / "scripts/unstable_rustdoc.sh"), "RUSTDOCFLAGS": flags}
    # Nothing is linked, so RocksDB's build script is told that the library exists. The setting of the
    # profile gives that run a folder of its own, so that it does not replace a real build.
    env["ROCKSDB_LIB_DIR"] = metadata["target_directory"]
    apart = ["--config", "profile.dev.package.librocksdb-sys.opt-level=0"]
    # The example selects the features of the tests, for which the dependencies are already compiled.
    subprocess.run(["cargo", "doc", *apart, "--quiet", "--workspace", "--no-deps", "--lib", "--example", "node", "--features", "dynamokv-coordinator/serde"], cwd=ROOT, check=True, env=env)
    for library in libraries:
        yield json.loads((Path(metadata["target_directory"]) / "doc" / f"{library}.json").read_text())


def main():
    match sys.argv[1:]:
        case []:
            accept = False
        case ["accept"]:
            accept = True
        case _:
            sys.exit(__doc__)
    published = {document["index"][str(document["root"])]["name"]: document for document in documents()}
    for version in {document["format_version"] for document in published.values()} - {FORMAT}:
        print(f"rustdoc's JSON has version {version}, not {FORMAT}; this may cause false reports")
    crates = [Crate(document, published, {}).read() for document in published.values()]
    renamed = {crate.name: crate.renamed for crate in crates}
    released = releases()
    broken = [f"crate {name} was removed" for name in sorted(released.keys() - published.keys())]
    lists, before = {}, {}
    for crate in crates:
        current = new_names(crate.name, renamed)
        compared = [with_new_names(each, current) for each in (released.get(crate.name, {}), crate.items, crate.reexported)]
        broken += losses(*compared)
        lists[crate.name] = write(additions(crate.items, released.get(crate.name, {}), current))
        for definition, known in released_members(crate, compared[0], current):
            before.setdefault(definition, set()).update(known)
    broken += exhaustive_types(crates, before)
    broken += unexported_types(published)
    listed = {path.stem: path.read_text() for path in UNRELEASED.glob("*.txt")}
    for name in sorted(lists.keys() | listed.keys()):
        path, old, new = UNRELEASED / f"{name}.txt", listed.get(name, ""), lists.get(name, "")
        if old == new:
            continue
        if not accept:
            changes = difflib.unified_diff(old.splitlines(), new.splitlines(), n=0, lineterm="")
            changes = [line for line in list(changes)[2:] if not line.startswith("@@")]
            broken.append("\n    ".join([f"{path.relative_to(ROOT)} is out of date, run `make accept`:", *changes]))
        elif new:
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text(new)
        else:
            path.unlink()
    if broken:
        print(*broken, sep="\n")
        sys.exit("See \"What do programs rely on?\" in CONTRIBUTING.md.")


if __name__ == "__main__":
    main()
