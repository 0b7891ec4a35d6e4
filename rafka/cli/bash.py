"""Shell completion for bash, which splits words at `=` and `:`, and so splits NAME=VALUE and HOST:PORT."""

import re

from click.shell_completion import BashComplete, CompletionItem, add_completion_class

BREAKS = ("=", ":")
UP_TO_LAST_BREAK = re.compile(r".*[=:]|")
"""Matches a word up to its last `=` or `:`, or else the empty text."""
NO_SPACE_AFTER_EQUALS = """
_rafka_settings() {
    _rafka_completion "$@"
    if [[ ${#COMPREPLY[@]} -eq 1 && ${COMPREPLY[0]} == *= ]]; then
        compopt -o nospace
    fi
}

complete -o nosort -F _rafka_settings rafka
"""


@add_completion_class
class BashCompletion(BashComplete):
    """A completer that rejoins the words that bash has split, and returns only the text after the last split."""

    def source(self) -> str:
        return super().source() + NO_SPACE_AFTER_EQUALS

    def get_completions(self, args: list[str], incomplete: str) -> list[CompletionItem]:
        words = [""]
        for word in [*args, incomplete]:
            if word in BREAKS or (word and words[-1].endswith(BREAKS)):
                words[-1] += word
            else:
                words.append(word)
        before = UP_TO_LAST_BREAK.match(words[-1])
        assert before is not None, "it matches the empty text"
        # bash replaces only the text after the last break, so the part before it is removed from each completion.
        prefix = before[0] if words[-1] != incomplete else ""
        completions = super().get_completions(words[1:-1], words[-1])
        if prefix.startswith("--"):  # click answers --option=VALUE with the value alone
            prefix = prefix.partition("=")[2]
        return [
            CompletionItem(completion.value.removeprefix(prefix), completion.type, completion.help)
            for completion in completions
        ]
