"""The mistakes in a user's file of settings."""

from rafka.core.errors import RafkaError

TOO_DEEP = "its values are nested too deeply"


class MalformedFile(RafkaError):
    """A text that is not in its language. line: None if no one line is to blame."""

    def __init__(self, line: int | None, problem: str) -> None:
        self.line = line
        super().__init__(problem)

    def in_file(self, name: object) -> str:
        """Return the message after the file and the line."""
        return f"{name}: {self}" if self.line is None else f"{name}:{self.line}: {self}"


class SettingError(RafkaError):
    """A setting is wrong. path: its name, after those of the tables around it; the message continues that name."""

    def __init__(self, path: str | tuple[str | int, ...], problem: str) -> None:
        self.path = (path,) if isinstance(path, str) else path
        self.problem = problem
        name = ".".join(part for part in self.path if isinstance(part, str))
        super().__init__(f"{name}: {problem}" if name else problem)

    def within(self, *tables: str | int) -> "SettingError":
        """Return the same error as the tables around the setting see it."""
        return SettingError((*tables, *self.path), self.problem)
