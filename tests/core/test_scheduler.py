"""The scheduler's shares, whatever the sizes of the steps."""

from hypothesis import given
from hypothesis import strategies as st

from rafka.core.fair_queue import CREDIT
from rafka.core.scheduler import Account, Scheduler

BUDGET_NS = 1_000_000
step_costs = st.integers(100_000, 1_500_000)


def greedy(scheduler, work_class, cost_ns):
    """Return an account that always has another step."""
    account = Account(scheduler, work_class)

    def step(_now):
        account.spend(cost_ns)
        account.enqueue(step)

    account.enqueue(step)
    return account


def turn(scheduler, *, has_results=False):
    for step in scheduler.due_steps(has_results=has_results):
        step(None)
    work_ns, scheduler.turn_ns = scheduler.turn_ns, 0
    return work_ns


@given(st.lists(st.tuples(st.integers(0, 5), step_costs), min_size=1, max_size=12))
def test_classes_share_by_weight_and_accounts_equally_and_no_budget_is_wasted(competitors):
    scheduler = Scheduler(BUDGET_NS)
    accounts = [greedy(scheduler, scheduler.classes[index], cost_ns) for index, cost_ns in competitors]
    longest_ns = max(cost_ns for _, cost_ns in competitors)
    assert all(BUDGET_NS <= turn(scheduler) < BUDGET_NS + longest_ns for _ in range(200))
    shares = [account.work_class.spent_ns / account.work_class.weight for account in accounts]
    assert max(shares) - min(shares) <= longest_ns
    for work_class in {account.work_class for account in accounts}:
        spent = [account.spent_ns for account in accounts if account.work_class is work_class]
        assert max(spent) - min(spent) <= longest_ns


def test_a_newcomer_goes_first_but_cannot_claim_the_time_before_it_came():
    scheduler = Scheduler(BUDGET_NS)
    newcomer_class = scheduler.clients
    others = [greedy(scheduler, newcomer_class, 100_000) for _ in range(20)]
    for _ in range(100):
        turn(scheduler)
    before_ns = others[0].spent_ns
    newcomer = greedy(scheduler, newcomer_class, 100_000)
    turn(scheduler)
    assert newcomer.spent_ns == BUDGET_NS
    for _ in range(20):
        turn(scheduler)
    assert newcomer.spent_ns <= others[0].spent_ns - before_ns + CREDIT + 200_000


def test_work_that_cannot_wait_leaves_the_waiting_steps_half_a_budget():
    scheduler = Scheduler(BUDGET_NS)
    account = greedy(scheduler, scheduler.background, 100_000)
    scheduler.task("urgent", scheduler.quorum).spend(10 * BUDGET_NS)
    turn(scheduler)
    assert account.spent_ns == BUDGET_NS // 2


def test_work_is_attributed_to_the_latest_request():
    account = Scheduler().task("client")
    for api_key, work_ns in [(3, 1), (0, 10), (0, 100), (3, 1000)]:
        account.begin_request(api_key)
        account.spend(work_ns)
    assert account.spent_by_api() == {0: 110, 3: 1001}


def test_results_put_off_the_waiting_steps_by_one_turn_at_most():
    scheduler = Scheduler(BUDGET_NS)
    account = greedy(scheduler, scheduler.background, BUDGET_NS)
    work_by_turn = [turn(scheduler, has_results=True) for _ in range(4)]
    assert work_by_turn == [0, BUDGET_NS, 0, BUDGET_NS]
    assert account.spent_ns == 2 * BUDGET_NS
