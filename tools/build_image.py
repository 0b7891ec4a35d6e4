"""Builds a small container image without an engine or a base image: python tools/build_image.py rafka.tar

The image has this Python, this machine's `sh` and the libraries that they load, and Rafka with the versions of
requirements.lock. The same checkout and system packages give the same digest. The file is an OCI archive.

The image gets the compiled build if this machine can compile it, and otherwise the pure build. RAFKA_COMPILE=1
insists on the compiled build, and RAFKA_COMPILE=0 gives the pure build.
deploy/Dockerfile calls this script with --into, so both images contain the same build of Rafka.
"""

import argparse
import gzip
import hashlib
import io
import json
import os
import platform
import re
import shutil
import ssl
import subprocess
import sys
import sysconfig
import tarfile
import tempfile
from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]
PINS = ROOT / "requirements.lock"
UV = (sys.executable, "-m", "uv", "--quiet")
USER = 10001
HOME, DATA = "opt/rafka", "var/lib/rafka"
LIBRARY = f"{HOME}/lib/python{sysconfig.get_python_version()}"
PACKAGES = f"{HOME}/packages"
UNUSED = shutil.ignore_patterns(
    *("__pycache__", "site-packages", "dist-packages", "config-*", "sitecustomize.py", "EXTERNALLY-MANAGED"),
    *(
        "test",
        "_test*",
        "_ctypes_test*",
        "xx*",
        "_xx*",
        "ensurepip",
        "venv",
        "distutils",
        "lib2to3",
        "pydoc_data",
    ),
    *(
        "tkinter",
        "_tkinter*",
        "idlelib",
        "turtle*",
        "curses",
        "_curses*",
        "readline*",
        "_dbm*",
        "_gdbm*",
        "nis.*",
    ),
)
LEFT_OUT = (
    *(f"*.dist-info/{name}" for name in ("RECORD", "direct_url.json", "uv_*.json")),  # with a path or a time
    *("bin/*", "trio/**/_tests/**/*.py"),
    "zstandard/_cffi.*",  # for PyPy
)
UNUSED_PACKAGES = ("pygments", "markdown_it", "mdurl")
"""Dependencies of rich. Without extras, Rafka uses rich only to measure text, which needs none of them."""
STRIPPED_PACKAGES = ("rafka", "cramjam", "cryptography", "fastcrc", "zstandard")
SELDOM_IMPORTED = (
    r"rafka/(sim|testing|cli/(sim|init|up))/|/packages/(cffi|pycparser|trio/testing)/|"
    r"/packages/(rich|pygments|markdown_it|mdurl)/|/python3\.\d+/("
    "unittest|xml|wsgiref|multiprocessing|email/mime|encodings/(cp|iso|mac|koi)|_pydecimal|_pyio|"
    "pydoc|doctest|pdb|bdb|pstats|profile|modulefinder|pickletools|optparse|webbrowser|mailbox|plistlib|"
    "imaplib|smtp|nntplib|ftplib|telnetlib|poplib|cgi|aifc|wave|sunau|asyncore|asynchat)"
)
"""The modules that get no bytecode. They still work, but are compiled at each import."""
OF_EXTRAS = "rafka/(streams|sql|connect|web|serdes|jobs|cli/(streams|sql|connect|web|worker))/"
ARCHITECTURES = {"x86_64": "amd64", "aarch64": "arm64"}
MEDIA = "application/vnd.oci.image"
TEXTS = {
    f"{HOME}/bin/rafka": f"#!/{HOME}/bin/python -P\nfrom rafka.cli.main import main\n\nmain()\n",
    f"{LIBRARY}/sitecustomize.py": f'import sys\n\nsys.path.append("/{PACKAGES}")\n',
    "etc/passwd": f"rafka:x:{USER}:{USER}::/{DATA}:/bin/sh\n",
    "etc/group": f"rafka:x:{USER}:\n",
    "etc/nsswitch.conf": "hosts: files dns\n",
}
CONFIG = {
    "User": f"{USER}:{USER}",
    "Env": [f"PATH=/{HOME}/bin:/bin", f"LD_LIBRARY_PATH=/{HOME}/lib", "SSL_CERT_FILE=/etc/ssl/cert.pem"],
    "Volumes": {f"/{DATA}": {}},
    "ExposedPorts": {"9092/tcp": {}, "9644/tcp": {}},
    "Entrypoint": ["rafka"],
    "Cmd": ["run", "--config", "/etc/rafka/image.properties", "--config", "env:"],
}


def copy(source: Path | str, target: Path) -> None:
    target.parent.mkdir(parents=True, exist_ok=True)
    shutil.copy(source, target)
    target.chmod(target.stat().st_mode | 0o200)  # for `strip`


def can_compile() -> bool:
    """Whether this machine has a C compiler, and the headers of this Python."""
    return subprocess.call([sys.executable, "-m", "tools.build_speedups", "--probe"], cwd=ROOT) == 0


def build_wheel(folder: Path, choice: str) -> None:
    """Build Rafka's wheel. `choice` is the value of RAFKA_COMPILE (see hatch_build.py)."""
    options = ["--wheel", "--python", sys.executable, "--build-constraints", PINS, "-o", folder]
    subprocess.run([*UV, "build", *options, ROOT], env=os.environ | {"RAFKA_COMPILE": choice}, check=True)


def build_fastest_wheel(folder: Path) -> None:
    """Build the wheel that RAFKA_COMPILE asks for, or else the fastest one that this machine can make."""
    choice = os.environ.get("RAFKA_COMPILE", "")
    if not choice and can_compile():
        print("compiling Rafka, which takes about a minute; RAFKA_COMPILE=0 skips that", file=sys.stderr)
        try:
            return build_wheel(folder, "1")
        except subprocess.CalledProcessError:
            print("warning: the compilation failed, so the image gets the slower pure build", file=sys.stderr)
    elif not choice:
        print(
            "the image gets the slower pure build: compiling needs a C compiler and Python.h", file=sys.stderr
        )
    return build_wheel(folder, choice or "0")


def install_rafka(extras: list[str], *destination: str | Path) -> None:
    """Build Rafka and install it. `destination` has options of `uv pip`."""
    with tempfile.TemporaryDirectory() as wheels:
        build_fastest_wheel(Path(wheels))
        wanted = f"{next(Path(wheels).glob('*.whl'))}[{','.join(filter(None, extras))}]"
        options = ["--constraints", PINS, "--link-mode", "copy", *destination]
        subprocess.run([*UV, "pip", "install", *options, wanted], check=True)


def add_packages(tree: Path, extras: list[str]) -> None:
    install_rafka(extras, "--python", sys.executable, "--target", tree / PACKAGES)
    for pattern in LEFT_OUT:
        for path in list((tree / PACKAGES).glob(pattern)):
            path.unlink()
    for name in () if extras else UNUSED_PACKAGES:
        for folder in list((tree / PACKAGES).glob(f"{name}*")):
            shutil.rmtree(folder)


def add_system(tree: Path) -> None:
    """Add the interpreter, the shell, and all libraries that they or an extension module load."""
    python, shell = Path(sys.executable).resolve(), Path("/bin/sh").resolve()
    standard = Path(sysconfig.get_path("stdlib"))
    shutil.copytree(standard, tree / LIBRARY, ignore=UNUSED)
    copy(python, tree / HOME / "bin/python")
    copy(shell, tree / "bin/sh")
    copy(
        ssl.get_default_verify_paths().cafile or "/etc/ssl/certs/ca-certificates.crt",
        tree / "etc/ssl/cert.pem",
    )
    modules = [standard / one.relative_to(tree / LIBRARY) for one in sorted((tree / LIBRARY).rglob("*.so"))]
    programs = [python, shell, *modules, *sorted((tree / PACKAGES).rglob("*.so"))]
    listing = subprocess.run(["ldd", *programs], capture_output=True, text=True, check=True).stdout
    for name, path in re.findall(r"^\t(\S+) => (/\S+) \(", listing, re.MULTILINE):
        if not (Path(path).resolve().is_relative_to(tree) or (tree / HOME / "lib" / name).exists()):
            copy(path, tree / HOME / "lib" / name)
    for loader in set(re.findall(r"^\t(/\S+) \(", listing, re.MULTILINE)):
        copy(loader, tree / loader.lstrip("/"))


def strip_symbols(tree: Path) -> None:
    """Remove the symbols that only a debugger needs. A Python that pyenv has built has megabytes of them."""
    patterns = [f"{HOME}/bin/python", f"{HOME}/lib/libpython*", f"{LIBRARY}/**/*.so"]
    patterns += [f"{PACKAGES}/{name}/**/*.so" for name in STRIPPED_PACKAGES]
    files = [path for pattern in patterns for path in tree.glob(pattern)]
    subprocess.run(["strip", "--strip-unneeded", *files], check=True)


def add_bytecode(tree: Path, left_out: str) -> None:
    """The image's user cannot write any. A hash stands in for the time of each source.

    The columns that tracebacks underline are left out, because they take a megabyte.
    """
    options = ["-q", "-x", left_out, "--invalidation-mode", "unchecked-hash", "-s", tree, "-p", "/"]
    command = [sys.executable, "-B", "-X", "no_debug_ranges", "-m", "compileall", *options, tree / HOME]
    subprocess.run(command, env={"PYTHONHASHSEED": "0"}, check=True)


def assemble(tree: Path, extras: list[str]) -> None:
    add_packages(tree, extras)
    add_system(tree)
    strip_symbols(tree)
    copy(ROOT / "deploy/image.properties", tree / "etc/rafka/image.properties")
    for name, text in TEXTS.items():
        (tree / name).write_text(text)
    (tree / HOME / "bin/rafka").chmod(0o755)
    for name in (DATA, "tmp"):
        (tree / name).mkdir(parents=True)
    add_bytecode(tree, SELDOM_IMPORTED if extras else f"{SELDOM_IMPORTED}|{OF_EXTRAS}")


def layer_of(tree: Path) -> bytes:
    """Return a tar file that tells nothing of the time, the user or the umask of the build."""
    layer = io.BytesIO()
    with tarfile.open(fileobj=layer, mode="w", format=tarfile.GNU_FORMAT) as archive:
        for path in sorted(tree.rglob("*")):
            entry = tarfile.TarInfo(path.relative_to(tree).as_posix())
            entry.mode = 0o1777 if entry.name == "tmp" else 0o755 if path.stat().st_mode & 0o100 else 0o644
            if entry.name == DATA:  # OpenShift runs a container as an arbitrary user in the group 0
                entry.uid, entry.mode = USER, 0o775
            content = b"" if path.is_dir() else path.read_bytes()
            entry.type, entry.size = tarfile.DIRTYPE if path.is_dir() else tarfile.REGTYPE, len(content)
            archive.addfile(entry, io.BytesIO(content))
    return layer.getvalue()


def digest_of(content: bytes) -> str:
    return f"sha256:{hashlib.sha256(content).hexdigest()}"


def write_archive(layer: bytes, output: Path) -> str:
    """Write an OCI archive, and return the digest of its image."""
    files = {"oci-layout": b'{"imageLayoutVersion": "1.0.0"}'}

    def blob(kind: str, content: bytes) -> dict[str, object]:
        digest = digest_of(content)
        files[f"blobs/{digest.replace(':', '/')}"] = content
        return {"mediaType": f"{MEDIA}.{kind}", "digest": digest, "size": len(content)}

    config = {
        "architecture": ARCHITECTURES[platform.machine()],
        "os": "linux",
        "config": CONFIG,
        "rootfs": {"type": "layers", "diff_ids": [digest_of(layer)]},
    }
    manifest = {
        "schemaVersion": 2,
        "mediaType": f"{MEDIA}.manifest.v1+json",
        "config": blob("config.v1+json", json.dumps(config).encode()),
        "layers": [blob("layer.v1.tar+gzip", gzip.compress(layer, 9, mtime=0))],
    }
    image = blob("manifest.v1+json", json.dumps(manifest).encode())
    files["index.json"] = json.dumps({"schemaVersion": 2, "manifests": [image]}).encode()
    with tarfile.open(output, "w") as archive:
        for name, content in sorted(files.items()):
            entry = tarfile.TarInfo(name)
            entry.size = len(content)
            archive.addfile(entry, io.BytesIO(content))
    return str(image["digest"])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    target = parser.add_mutually_exclusive_group(required=True)
    target.add_argument("output", type=Path, nargs="?")
    target.add_argument("--into", type=Path, metavar="VENV", help="only install Rafka, into this environment")
    parser.add_argument(
        "--extra", action="append", default=[], help="an extra of Rafka, such as web; repeatable"
    )
    arguments = parser.parse_args()
    if arguments.into is not None:
        install_rafka(arguments.extra, "--python", arguments.into / "bin/python", "--compile-bytecode")
        return
    if sys.platform != "linux" or platform.libc_ver()[0] != "glibc":
        parser.error("it needs Linux with glibc")
    with tempfile.TemporaryDirectory() as folder:
        tree = Path(folder).resolve()
        assemble(tree, arguments.extra)
        layer = layer_of(tree)
    digest = write_archive(layer, arguments.output)
    print(
        f"{digest} {arguments.output.stat().st_size / 1e6:.1f} MB packed, {len(layer) / 1e6:.0f} MB unpacked"
    )


if __name__ == "__main__":
    main()
