"""Hatchling's hooks: the README as a package index can show it, an sdist of tracked files, and wheels with native code.

An index cannot follow relative links. A release is built with RAFKA_REPOSITORY set to the web address of the
repository (GitHub's or GitLab's layout), which makes links absolute, at the tag of the version, and fills in
the project's URLs. Without the variable a link becomes its text, and a picture is left out.

RAFKA_COMPILE chooses what a wheel holds besides the Python sources:

- By default, the C module, if this machine can build it.
- With 0, nothing, so that the wheel suits every platform.
- With 1, the C module. If its compilation fails, so does the build.

A wheel with the C module suits one platform and one minor version of Python.
"""

import os
import re
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface
from hatchling.metadata.plugin.interface import MetadataHookInterface

BUILD_C_MODULE = (
    sys.executable,
    "-c",
    "import sys; sys.path.insert(0, '.'); from tools.build_speedups import main; main()",
)
"""With PYTHONSAFEPATH, `-m` would not find the script."""
RELATIVE_LINK = re.compile(r"(?P<picture>!?)\[(?P<text>[^\]]*)\]\((?!\w+:|#)(?P<path>[^)]+)\)")


class IndexMetadata(MetadataHookInterface):
    def update(self, metadata: dict[str, Any]) -> None:
        repository = os.environ.get("RAFKA_REPOSITORY", "").rstrip("/")
        tag = f"v{metadata['version']}"

        def resolve(link: re.Match[str]) -> str:
            if not repository:
                return "" if link["picture"] else link["text"]
            view = "raw" if link["picture"] else "blob"
            return f"{link['picture']}[{link['text']}]({repository}/{view}/{tag}/{link['path']})"

        readme = Path(self.root, "README.md").read_text("utf-8")
        metadata["readme"] = {"content-type": "text/markdown", "text": RELATIVE_LINK.sub(resolve, readme)}
        pages = {"Source": "", "Documentation": f"/tree/{tag}/docs", "Issues": "/issues"}
        metadata["urls"] = {name: repository + page for name, page in pages.items()} if repository else {}


class PackageFiles(BuildHookInterface):
    def dependencies(self) -> list[str]:
        if self.target_name != "wheel" or subprocess.call([*BUILD_C_MODULE, "--probe"], cwd=self.root):
            return []
        return [
            line for line in self.metadata.config["dependency-groups"]["build"] if line.startswith("cython")
        ]

    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        if self.target_name == "sdist":
            self._add_tracked(build_data)
        elif version == "editable":
            self._build_c_module()
        else:
            self._folder = tempfile.TemporaryDirectory()  # it lasts as long as the hook
            self._build_c_module(self._folder.name)
            for file in Path(self._folder.name).iterdir():
                build_data["force_include"][str(file)] = f"rafka/{file.name}"
                build_data.update(pure_python=False, infer_tag=True)

    def _build_c_module(self, *arguments: str) -> None:
        if subprocess.call([*BUILD_C_MODULE, *arguments], cwd=self.root):
            sys.exit("The compilation failed. RAFKA_COMPILE=0 installs Rafka without its C module.")

    def _add_tracked(self, build_data: dict[str, Any]) -> None:
        root = Path(self.root)
        if not (root / ".git").exists():
            raise RuntimeError("an sdist is built from a git checkout; build only a wheel here (--wheel)")
        listed = subprocess.run(["git", "ls-files", "-z"], cwd=root, capture_output=True, check=True).stdout
        for name in os.fsdecode(listed).split("\0"):
            if (root / name).is_file():
                build_data["force_include"][str(root / name)] = name
