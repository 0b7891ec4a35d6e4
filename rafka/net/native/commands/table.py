"""All commands by name."""

from typing import Final

from rafka.net.native.commands import append, groups, idle, proofs, reading, setup, topics
from rafka.net.native.commands.command import NativeCommand

_KINDS: Final[tuple[type[NativeCommand], ...]] = (
    *(
        setup.CapabilityCommand,
        setup.AuthenticateCommand,
        setup.IdCommand,
        setup.NoopCommand,
        setup.LogoutCommand,
    ),
    *(
        setup.CompressCommand,
        topics.CreateCommand,
        topics.ListCommand,
        topics.SelectCommand,
        topics.StatusCommand,
    ),
    *(append.ProducerCommand, append.AppendCommand, reading.FetchCommand, reading.SearchCommand),
    *(
        idle.IdleCommand,
        idle.CreditCommand,
        idle.DoneCommand,
        idle.AckCommand,
        idle.NackCommand,
        idle.ExtendCommand,
    ),
    *(groups.JoinCommand, groups.ConfirmCommand, groups.StoreCommand, groups.PositionCommand),
    *(proofs.HeadCommand, proofs.ProveCommand, proofs.ConsistCommand, proofs.KeysCommand),
)
COMMANDS: Final = {kind.usage.partition(" ")[0]: kind for kind in _KINDS}
BEFORE_LOGIN: Final = ("CAPABILITY", "AUTHENTICATE", "ID", "NOOP", "LOGOUT")
