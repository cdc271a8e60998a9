"""Converting many texts in one step gives the results for single texts."""

from random import Random

import pytest

from millstream_server.logs.fields.own_values.value_groups import (
    group_texts,
    have_only_number_signs,
)
from millstream_server.logs.fields.parsing.numbers import in_group_notation
from millstream_server.logs.formats.folding import fold


@pytest.mark.parametrize("odd", ["x", "\n", "\0", "İßΣ\ud800"], ids=ascii)
def test_joined_texts_are_converted_like_single_ones(odd):
    random = Random(1)
    parts = [*"00012..eE+-", "2.10", "e-00", odd]
    for count in (0, 1, 3000):
        texts = ["".join(random.choices(parts, k=index % 6)) for index in range(count)]
        assert group_texts(texts) == [in_group_notation(fold(text)) for text in texts]
        assert list(have_only_number_signs(texts)) == [odd not in text for text in texts]
