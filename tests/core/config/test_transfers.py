"""Every topic setting declares what becomes of it in a mirror, a restore and a fork."""

from rafka.core.config.topic import TOPIC_SETTINGS
from rafka.core.config.transfers import TRANSFERS, SettingFate


def test_every_topic_setting_has_declared_its_fate():
    assert TRANSFERS.keys() == TOPIC_SETTINGS.keys(), (
        "add or remove its row in rafka/core/config/transfers.py"
    )


def test_a_translated_setting_says_how():
    for name, transfer in TRANSFERS.items():
        assert bool(transfer.translation) == (SettingFate.TRANSLATED in transfer), name
