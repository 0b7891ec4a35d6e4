"""Makes a Python process behave more like one on another system. A `sitecustomize` module calls one of the functions."""

import builtins
import errno
import io
import os
import sys
import types

NOT_ON_MACOS = """
    os.eventfd os.fdatasync os.posix_fallocate os.posix_fadvise os.preadv os.pwritev os.sched_getaffinity os.sendfile
    os.memfd_create os.pidfd_open os.splice os.pipe2 os.copy_file_range os.O_DIRECT os.O_PATH os.O_TMPFILE os.RWF_NOWAIT
    select.epoll select.POLLRDHUP socket.MSG_MORE socket.SOCK_NONBLOCK socket.SO_PEERCRED socket.TCP_KEEPIDLE
    socket.TCP_CORK socket.TCP_QUICKACK fcntl.F_OFD_SETLK mmap.MAP_POPULATE
"""
PATH_CALLS = (
    "open mkdir stat lstat statvfs access scandir listdir rename replace unlink remove rmdir link chmod"
)
MAX_PATH = 260


def _translate_paths(translate):
    """Pass the paths of file operations through a function."""

    def wrapped(call):
        def translated(*arguments, **options):
            paths = [
                translate(os.fspath(path)) if isinstance(path, str | os.PathLike) else path
                for path in arguments
            ]
            return call(*paths, **options)

        for supporting in (os.supports_dir_fd, os.supports_fd, os.supports_follow_symlinks):
            if call in supporting:
                supporting.add(translated)
        return translated

    for name in PATH_CALLS.split():
        setattr(os, name, wrapped(getattr(os, name)))
    builtins.open = io.open = wrapped(io.open)


def disk_that_ignores_case(root):
    """Below `root`, let a name stand for an existing one that differs from it only in case."""
    list_names = os.listdir

    def stored_spelling(path):
        full = os.path.abspath(path)  # noqa: PTH100
        if not full.startswith(f"{root}/"):
            return path
        stored = root
        for part in full.removeprefix(f"{root}/").split("/"):
            try:
                spellings = {name.lower(): name for name in list_names(stored)}
            except OSError:
                spellings = {}
            stored += "/" + spellings.get(part.lower(), part)
        return path if stored == full else stored

    _translate_paths(stored_spelling)


def macos(root):
    """Take away Linux's calls and files, and add macOS's name, descriptor limit, full sync and disk."""
    # These choose their system calls when they are imported, and must get those that this kernel has.
    import ctypes.util  # noqa: F401
    import fcntl
    import multiprocessing  # noqa: F401
    import platform
    import resource
    import select
    import shutil
    import sysconfig
    import tempfile
    import urllib.request  # noqa: F401
    import uuid  # noqa: F401

    import psutil
    import trio  # noqa: F401

    psutil.PROCFS_PATH = "//proc"  # which is not refused below: on macOS, psutil has system calls instead
    sysconfig.get_config_vars()
    tempfile._O_TMPFILE_WORKS = shutil._USE_CP_SENDFILE = False
    sys.modules["select"] = own_select = types.ModuleType("select")
    vars(own_select).update(vars(select))
    for dotted in NOT_ON_MACOS.split():
        module, name = dotted.split(".")
        vars(__import__(module)).pop(name, None)
    sys.platform, platform.system = "darwin", lambda: "Darwin"
    platform.mac_ver = lambda *_: ("14.0", ("", "", ""), "x86_64")
    resource.setrlimit(resource.RLIMIT_NOFILE, (256, resource.getrlimit(resource.RLIMIT_NOFILE)[1]))

    def refuse_linux_files(path):
        if path.startswith(("/proc/", "/sys/", "/dev/shm")):
            raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), path)
        return path

    def control(fd, command, *arguments, real=fcntl.fcntl, fsync=os.fsync):
        if command != fcntl.F_FULLFSYNC:
            return real(fd, command, *arguments)
        fcntl.full_syncs += 1
        return fsync(fd)

    fcntl.F_FULLFSYNC, fcntl.fcntl, fcntl.full_syncs = 51, control, 0
    del os.fsync  # it would leave the data in the drive's cache
    _translate_paths(refuse_linux_files)
    disk_that_ignores_case(root)


def windows_files(root):
    """Enforce on Linux, below `root`, two rules of Windows that Wine does not have.

    Nothing can be renamed or removed while it, or a file inside it, is open; Wine allows that for a directory.
    A directory's listing has an outdated size for a file that is open. A refusal is noted in `root`/refusals.
    """
    import rafka.io.storage.files

    rafka.io.storage.files.RENAMES_OPEN_FILES = False
    del os.O_DIRECTORY, os.O_DIRECT

    def is_open(path):
        for fd in os.listdir("/proc/self/fd"):  # noqa: PTH208
            try:
                if f"{os.readlink(f'/proc/self/fd/{fd}')}/".startswith(f"{path}/"):  # noqa: PTH115
                    return True
            except FileNotFoundError:
                continue
        return False

    def refuse_open_files(event, arguments):
        if event in ("os.rename", "os.remove", "os.rmdir"):
            for path in map(os.path.abspath, arguments[: 2 if event == "os.rename" else 1]):
                if path.startswith(f"{root}/") and is_open(path):
                    with open(f"{root}/refusals", "a", encoding="utf-8") as refusals:  # noqa: PTH123
                        print(event, path, file=refusals)
                    raise PermissionError(errno.EACCES, "Access is denied", path)

    class Entry:
        def __init__(self, entry):
            self._entry = entry

        def __getattr__(self, name):
            return getattr(self._entry, name)

        def stat(self, **options):
            status = self._entry.stat(**options)
            if self._entry.is_file() and is_open(os.path.abspath(self._entry)):  # noqa: PTH100
                return os.stat_result((*status[:6], 0, *status[7:]), {"st_mtime_ns": status.st_mtime_ns})
            return status

    class Listing(list):
        def __init__(self, path=".", scan=os.scandir):
            with scan(path) as entries:
                super().__init__(map(Entry, entries))

        def __enter__(self):
            return self

        def __exit__(self, *_):
            pass

    sys.addaudithook(refuse_open_files)
    os.scandir = Listing


def windows_under_wine():
    """Avoid three calls that Wine 8 lacks, hide Linux's /proc, and enforce Windows's limit on the length of a path."""
    import _winapi

    sys.modules["_wmi"] = None
    del _winapi.CopyFile2

    def getppid():  # Python's own needs PssCaptureSnapshot
        import ctypes

        facts = (ctypes.c_size_t * 6)()
        ctypes.WinDLL("ntdll").NtQueryInformationProcess(ctypes.c_void_p(-1), 0, facts, 48, None)
        return facts[5]

    os.getppid = getppid

    def refuse_paths(event, arguments):
        if event in ("open", "os.mkdir", "os.rename", "os.remove", "os.rmdir", "os.scandir", "os.listdir"):
            for path in arguments[:2]:
                is_parsed = isinstance(path, str) and not path.startswith("\\\\?\\")
                if is_parsed and (path.startswith("/proc/") or len(os.path.abspath(path)) >= MAX_PATH):  # noqa: PTH100
                    raise FileNotFoundError(errno.ENOENT, "The system cannot find the path specified", path)

    sys.addaudithook(refuse_paths)
