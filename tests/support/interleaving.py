"""Runs several actors' real code in every possible order of their external calls, one call at a time.

Each actor is a thread that stops before each of its calls; a schedule says which runs next. Schedules are enumerated
depth first, so that every interleaving is run once, and each always the same way. That is what `make test-all` does;
other runs take a sample of random schedules, always the same ones.
"""

import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from random import Random

from claim_check.testing.faults import Faults
from tests.support.effort import EVERYTHING

PATIENCE = 60.0
SAMPLE = 60
"""The number of schedules in a sample."""

Script = Sequence[int] | Random
"""Chooses the actor for each step, either from a list of the first choices, or at random."""


class Actor(threading.Thread):
    def __init__(self, action: Callable[[], None]) -> None:
        """Create an actor that waits for its first turn."""
        super().__init__(daemon=True)
        self._action = action
        self._turn, self._stopped = threading.Lock(), threading.Lock()  # as signals: semaphores are much slower
        self._turn.acquire()
        self._stopped.acquire()
        self.done = False
        self.error: BaseException | None = None

    def run(self) -> None:
        self._turn.acquire()
        try:
            self._action()
        except BaseException as error:  # noqa: BLE001 - handed to the test
            self.error = error
        self.done = True
        self._stopped.release()

    def pause(self) -> None:
        """Stop before a call until it is this actor's turn."""
        self._stopped.release()
        assert self._turn.acquire(timeout=PATIENCE), "never its turn again"

    def go_on(self) -> None:
        """Run the actor until its next call, or until it finishes."""
        self._turn.release()
        assert self._stopped.acquire(timeout=PATIENCE), "it neither called nor ended"


@dataclass
class SteppedFaults(Faults):
    """Pauses an actor before each of its calls. Calls from other threads aren't paused."""

    @contextmanager
    def around(self, name: str) -> Iterator[None]:
        """Wrap each call to a fake."""
        actor = threading.current_thread()
        if isinstance(actor, Actor):
            actor.pause()
        with super().around(name):
            yield


@dataclass
class Play:
    """One run under a schedule.

    Attributes:
        choices: The actor that ran at each step.
        open: The actors that could have run instead.
    """

    choices: list[int] = field(default_factory=list)
    open: list[list[int]] = field(default_factory=list)


def perform(actions: Sequence[Callable[[], None]], script: Script) -> Play:
    """Run the actors as the script says, and then finish each in order. A random script chooses every step."""
    actors = [Actor(action) for action in actions]
    for actor in actors:
        actor.start()
    play = Play()
    while waiting := [number for number, actor in enumerate(actors) if not actor.done]:
        step = len(play.choices)
        if isinstance(script, Random):
            chosen = script.choice(waiting)
        else:
            chosen = script[step] if step < len(script) else waiting[0]
        play.choices.append(chosen)
        play.open.append([number for number in waiting if number > chosen])
        actors[chosen].go_on()
    for actor in actors:
        actor.join(PATIENCE)
        if actor.error is not None:
            raise actor.error
    return play


def every_interleaving(run: Callable[[Script], Play]) -> int:
    """Run every schedule, or a sample of them; returns their number.

    Args:
        run: Creates new fakes, runs a script on them, and checks the result.
    """
    if not EVERYTHING:
        return len({tuple(run(Random(seed)).choices) for seed in range(SAMPLE)})
    script: list[int] | None = []
    number = 0
    while script is not None:
        play = run(script)
        number += 1
        script = None
        for step in reversed(range(len(play.choices))):
            if play.open[step]:
                script = [*play.choices[:step], play.open[step][0]]
                break
    return number
