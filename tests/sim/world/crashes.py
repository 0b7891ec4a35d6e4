"""Random crashes of a world with one host, for tests that have no nemesis."""

from rafka.core.time_units import MS


def schedule_crashes(world, times, *, within_ms, power=0.5):
    """Crash the host at random times, and restart it each time. power: the share of power losses."""
    chance = world._chance

    def crash(_):
        if world.process is not None:
            world.crash(power=chance.happens(power))
            world.at(world.time_ns + 1 + chance.around(30 * MS), world.start, None)

    for at_ns in sorted(chance.below(within_ms * MS) for _ in range(times)):
        world.at(world.time_ns + at_ns, crash, None)
