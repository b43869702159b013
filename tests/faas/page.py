"""A check that the tests of the pages of faas and scheduler share."""

from support.browser import Browser


def is_red(browser: Browser, selector: str) -> bool:
    colour = f"getComputedStyle(document.querySelector('{selector}')).color"
    red, green, blue = browser.value(f"{colour}.match(/\\d+/g).map(Number)")
    return red > 1.5 * max(green, blue)
