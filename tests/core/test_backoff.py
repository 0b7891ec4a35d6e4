from rafka.core.backoff import Backoff, with_jitter


def test_pauses_double_up_to_the_longest():
    assert [Backoff(20, 100).pause(failures) for failures in range(5)] == [20, 40, 80, 100, 100]


def test_a_caller_that_keeps_the_last_pause_gets_the_same_series():
    backoff, pause = Backoff(0.1, 1.0), 0.0
    for failures in range(8):
        pause = backoff.after(pause)
        assert pause == backoff.pause(failures)


def test_the_limit_also_holds_for_the_first_pause():
    assert Backoff(100, 30).pause(0) == Backoff(100, 30).after(0) == 30


def test_a_long_outage_does_not_overflow():
    assert Backoff(0.5, 60.0).pause(10**9) == 60.0
    assert Backoff(1, 10**9, doublings_max=3).pause(50) == 8


def test_jitter_moves_a_pause_by_at_most_a_fifth():
    assert with_jitter(1000, lambda _bound: 0) == 800
    assert with_jitter(1000, lambda bound: bound - 1) == 1200
