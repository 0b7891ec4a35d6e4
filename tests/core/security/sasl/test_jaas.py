"""The parser of `sasl.jaas.config`."""

from contextlib import suppress

import pytest
from hypothesis import given
from hypothesis import strategies as st

from rafka.core.errors import ConfigError
from rafka.core.security.sasl.jaas import JaasEntry, format_jaas, parse_jaas


@pytest.mark.parametrize(
    ("options", "password"),
    [
        ('password="a b;c=//";', "a b;c=//"),
        ("password = 'it\"s' ; ", 'it"s'),
        ("/* old */ password=a-b_c.$1 // new\r\n;", "a-b_c.$1"),
        (r'password="\"\\\t\101\q\477";', "\"\\\tAq'7"),
        ('password=""', ""),
    ],
)
def test_values_are_read_as_java_reads_them(options, password):
    assert parse_jaas(f"a.Module REQUIRED {options}") == JaasEntry("a.Module", {"password": password})


@pytest.mark.parametrize(
    ("text", "why"),
    [
        ("", "a login module is expected"),
        ("M password=hunter2;", "`required` is expected"),
        ("M required password=my hunter2;", "`=` is expected at character 31"),
        ('M required password="hunter2;', "pair of straight quotes"),
        ("M required password=“hunter2”;", "pair of straight quotes"),
        ("M required password=hunter2==;", "needs quotes"),
        ("M required password=", "a value is expected"),
        ("M required; N required password=hunter2;", "only one login module"),
    ],
)
def test_an_error_has_the_cause_and_no_password(text, why):
    with pytest.raises(ConfigError, match=why) as caught:
        parse_jaas(text)
    assert "hunter2" not in str(caught.value)


@given(st.text())
def test_any_password_is_written_and_read_again(password):
    assert parse_jaas(format_jaas("M", {"password": password})).options == {"password": password}


@given(st.text("a1=;\"'\\/* \n"))
def test_any_text_is_read_or_refused(text):
    with suppress(ConfigError):
        assert parse_jaas(f"M required {text}").module == "M"
