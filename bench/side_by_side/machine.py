"""Checks and describes the machine on which the comparison runs."""

import os
import platform
import shutil
import sys
import sysconfig
from pathlib import Path

from rafka.cli.main import VERSION

ROOT = Path(__file__).resolve().parents[2]
GO = {"Go": ("go",)}
JAVA = {"a JDK": ("java", "javac"), "Maven": ("mvn",)}


def missing_tools(needs_java: bool) -> list[str]:
    """Name each tool that is not installed, with the programs that were not found."""
    missing = []
    for tool, programs in (JAVA | GO if needs_java else GO).items():
        if absent := [program for program in programs if not shutil.which(program)]:
            missing.append(f"{tool} ({', '.join(absent)})")
    return missing


def has_c_compiler() -> bool:
    return shutil.which("cc") is not None


def processor() -> str:
    lines = Path("/proc/cpuinfo").read_text().splitlines()
    models = (line.partition(": ")[2] for line in lines if line.startswith("model name"))
    return f"{os.cpu_count()} cores ({next(models, platform.machine())})"


def conditions() -> str:
    is_optimised = "--enable-optimizations" in (sysconfig.get_config_var("CONFIG_ARGS") or "")
    build = f"configured {'with' if is_optimised else 'without'} `--enable-optimizations`"
    if sys.base_prefix == "/usr":  # distributions optimise by rules of their own
        build = f"as packaged by {platform.freedesktop_os_release()['PRETTY_NAME']}"
    return (
        f"Rafka {VERSION} on {platform.python_implementation()} {platform.python_version()}, {build}.\n"
        f"{processor()}, shared with the load; Linux {platform.release().partition('-')[0]}; "
        f"load average {os.getloadavg()[0]:.1f} before the run.\n"
        "Rafka validates every record, as Kafka does. Other load is the share of the machine that neither the server\n"
        "nor its clients used; it includes the kernel's threads for the disk."
    )
