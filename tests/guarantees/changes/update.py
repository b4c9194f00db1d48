"""The states that a stack can pass through while CloudFormation updates it, one resource at a time."""

from graphlib import TopologicalSorter


def references(value):
    """The names that a part of a template refers to or depends on."""
    if isinstance(value, list):
        return {name for member in value for name in references(member)}
    if not isinstance(value, dict):
        return set()
    if "Ref" in value:
        return {value["Ref"]}
    if "Fn::GetAtt" in value:
        return {value["Fn::GetAtt"][0]}
    return set(value.get("DependsOn", ())) | references(list(value.values()))


def prerequisites(template):
    """For each resource, all those that it depends on, directly or not. Raises `CycleError` for a cycle."""
    resources = template["Resources"]
    direct = {name: references(resource) & resources.keys() for name, resource in resources.items()}
    found = {}
    for name in TopologicalSorter(direct).static_order():
        found[name] = direct[name].union(*(found[needed] for needed in direct[name]))
    return found


class Update:
    """An update from one template to another. A state is the set of resources that are already updated.

    CloudFormation creates and updates resources after those that they depend on. When all are done, it deletes the
    removed ones, each before those that it depended on.
    """

    def __init__(self, before, after):
        self.before = before
        self.after = after
        old = before["Resources"]
        new = after["Resources"]
        changed = {
            name for name in new if name not in old or old[name].get("Properties") != new[name].get("Properties")
        }
        self._removed = old.keys() - new.keys()
        needs = prerequisites(after)
        needed = prerequisites(before)
        self._waits_for = {name: needs[name] & changed for name in changed}
        for name in self._removed:
            self._waits_for[name] = changed | {other for other in self._removed if name in needed[other]}
        self.complete = frozenset(self._waits_for)

    def orders(self):
        """Orders of the resources, so that each comes as early as it can in one, and as late as it can in another.

        If two resources are independent, some order therefore has the one without the other, and some the reverse.
        """
        earliest = {frozenset({name, *waits_for}) for name, waits_for in self._waits_for.items()}
        latest = {self._state_without(name) for name in self.complete}
        wanted = sorted(earliest | latest, key=lambda state: (len(state), sorted(state)))
        orders = []
        while wanted:
            order = []
            for state in [*wanted, self.complete]:
                if state.issuperset(order):
                    order += sorted(state.difference(order), key=lambda name: (len(self._waits_for[name]), name))
            orders.append(order)
            wanted = [state for state in wanted if state not in {frozenset(), *states_of(order)}]
        return orders

    def _state_without(self, last):
        return frozenset(name for name, waits_for in self._waits_for.items() if last not in {name, *waits_for})

    def template(self, state):
        """The template of a state. It has no ``DependsOn``, which could name a resource that doesn't exist yet."""
        if state == self.complete:
            return self.after
        resources = {name: body for name, body in self.before["Resources"].items() if name not in state}
        resources |= {name: self.after["Resources"][name] for name in state - self._removed}
        outputs = (self.after if state & self._removed else self.before).get("Outputs", {})
        independent = {
            name: {key: value for key, value in body.items() if key != "DependsOn"} for name, body in resources.items()
        }
        return {**self.after, "Resources": independent, "Outputs": outputs}


def states_of(order):
    """The state after each resource of an order."""
    return [frozenset(order[: number + 1]) for number in range(len(order))]
