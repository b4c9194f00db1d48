"""The drill visits only states that CloudFormation allows, and enough of them."""

from itertools import permutations

from tests.guarantees.changes.grants import routed_files
from tests.guarantees.changes.update import Update, states_of


def template(version, **needs):
    """Resources whose properties have a version, unless their name is ``Same``."""
    resources = {
        name: {"Properties": {"Version": name == "Same" or version, "Needs": [{"Ref": other} for other in others]}}
        for name, others in needs.items()
    }
    return {"Resources": resources}


def test_the_simulated_stack_update_tries_both_orders_for_each_pair_of_independent_resources():
    update = Update(template(1, A=[], B=[], C=[]), template(2, A=[], B=[], C=[]))
    states = {state for order in update.orders() for state in states_of(order)}
    assert all({first} in states and {first, second} in states for first, second in permutations("ABC", 2))


def test_update_order_respects_dependencies_through_an_unchanged_resource():
    needs = {"A": ["Same"], "Same": ["B"], "B": []}
    assert Update(template(1, **needs), template(2, **needs)).orders() == [["B", "A"]]


def test_stack_update_deletes_resources_at_the_end_in_reverse_dependency_order():
    update = Update(template(1, A=[], B=["A"], C=[]), template(2, C=[], D=["C"]))
    (order,) = update.orders()
    assert order == ["C", "D", "B", "A"]
    assert [sorted(update.template(state)["Resources"]) for state in states_of(order)] == [
        ["A", "B", "C"],
        ["A", "B", "C", "D"],
        ["A", "C", "D"],
        ["C", "D"],
    ]


def test_a_file_counts_as_routed_only_if_the_queue_policy_allows_the_eventbridge_rule():
    def routed(source_arn):
        pattern = {"detail": {"object": {"key": ["acme/"]}}}
        rule = {"EventPattern": pattern, "Targets": [{"Arn": {"Fn::GetAtt": ["Queue", "Arn"]}}]}
        policy = {"Queues": [{"Ref": "Queue"}], "PolicyDocument": {"aws:SourceArn": source_arn}}
        resources = {
            "DropsRule": {"Type": "AWS::Events::Rule", "Properties": rule},
            "Policy": {"Type": "AWS::SQS::QueuePolicy", "Properties": policy},
        }
        return routed_files({"Resources": resources})

    assert routed({"Fn::GetAtt": ["DropsRule", "Arn"]}) == routed("arn:aws:events:::rule/*-Drops*") == {"acme/"}
    assert routed({"Fn::GetAtt": ["OtherRule", "Arn"]}) == routed("arn:aws:events:::rule/*-Other*") == set()
