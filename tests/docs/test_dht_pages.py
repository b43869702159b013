"""Runs the commands of the manual's pages about dht."""

import pytest

from docs import shell


@pytest.mark.root
@pytest.mark.parametrize("page", shell.pages_with_commands(*shell.DHT_TOPICS))
def test_commands_print_what_the_page_shows(page):
    shell.check_commands(page)
