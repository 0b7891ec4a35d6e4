from rafka.core.coordinator.group.partitioner import java_hash, partition_for


def test_the_hash_is_javas_string_hash_code() -> None:
    assert java_hash("") == 0
    assert java_hash("hello") == 99162322
    assert java_hash("polygenelubricants") == -(2**31)
    assert java_hash("😀") == 0xD83D * 31 + 0xDE00
    assert java_hash("a\U0010ffff\ud800") == ((97 * 31 + 0xDBFF) * 31 + 0xDFFF) * 31 + 0xD800


def test_a_group_lives_in_the_partition_of_its_hash_without_the_sign() -> None:
    assert partition_for("hello", 50) == 99162322 % 50
    assert java_hash("testgroup") == -1172783827
    assert partition_for("testgroup", 50) == 27, "where Apache Kafka has it"
    assert partition_for("polygenelubricants", 50) == 0
