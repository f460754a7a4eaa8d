import pytest

pytest.register_assert_rewrite("support")


@pytest.fixture(autouse=True)
def end_what_was_started():
    import support

    with support.started:
        yield
