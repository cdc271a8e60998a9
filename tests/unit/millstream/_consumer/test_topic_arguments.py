"""The topics that a consumer's constructor accepts."""

import pytest

from millstream import Consumer


def test_a_list_of_topics_is_rejected_with_the_right_form():
    with pytest.raises(TypeError, match=r"Consumer\(\*topics\)"):
        Consumer(["a", "b"], bootstrap_servers="broker.invalid:9092")
