"""The examples in docs/deploy do what their pages say."""

import re
from pathlib import Path

from tests.support.pages import EXAMPLES, template_of


def test_provisioned_pollers_replace_the_concurrency_limit(tmp_path: Path) -> None:
    resources = template_of(EXAMPLES / "high_rate" / "app.py", tmp_path)["Resources"].values()
    (mapping,) = (one["Properties"] for one in resources if one["Type"] == "AWS::Lambda::EventSourceMapping")
    assert mapping["ProvisionedPollerConfig"] == {"MinimumPollers": 5, "MaximumPollers": 100}
    assert "ScalingConfig" not in mapping


def test_the_cloudformation_override_example_tags_only_the_source_queue(tmp_path: Path) -> None:
    resources = template_of(EXAMPLES / "overridden" / "app.py", tmp_path)["Resources"].values()
    queues = [one["Properties"] for one in resources if one["Type"] == "AWS::SQS::Queue"]
    tags = {"RedrivePolicy" in queue: queue.get("Tags") for queue in queues}
    assert tags == {True: [{"Key": "team", "Value": "billing"}], False: None}


def test_each_bar_of_the_scaling_chart_has_its_limits_name():
    chart = (EXAMPLES.parent / "images" / "scaling.svg").read_text()
    page = (EXAMPLES.parent / "deploy" / "cost-and-scale.md").read_text()
    bars = re.findall(r">([^<]*)</text>\n<rect class=\"limit\".*\n<text.*>(.*)</text>", chart)
    assert len(bars) > 3
    assert [name for name, rate in bars if not re.search(rf"\n {re.escape(name)} +{rate} ", page)] == []
