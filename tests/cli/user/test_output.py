"""The file of client settings that `rafka user` writes."""

import pytest

from rafka.cli.user.passwords import private_file
from rafka.core.errors import RafkaError


@pytest.mark.parametrize("name", ["ada.toml", "ada.json", "ada.YAML", "ada.properties.gz"])
def test_properties_are_not_written_under_the_name_of_another_format(tmp_path, name):
    with pytest.raises(RafkaError, match="would hold properties"), private_file(str(tmp_path / name)):
        pass
    assert not list(tmp_path.iterdir())
