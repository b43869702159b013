"""Tests that a site starts by itself once its database, its files or its Docker Engine are there."""

import pytest
from support.waiting import until

from balancer.releases import SHOP, new_site

RELEASE = "release-command = \"sh -c 'echo >> ../attempts; . ../database'\"\n"
WORKER = "worker-command = \"sh -c 'touch ../working; exec sleep 600'\"\n"
BLOG = '[app.blog]\nhost = "blog.example"\n'


def await_page(site, host="shop.example"):
    return until(lambda: isinstance(page := site.get(host=host), dict) and page, lambda: site.run("status"))


def prepare_broken_release(site):
    site.release("two")
    site.configure(SHOP + f'release-command = "test -e {site.folder}/two/missing"\n' + WORKER)


def assert_not_repeated(site):
    assert "no deploy in progress" in site.run("abort", "shop", status=1)


@pytest.mark.parametrize("event", ["nothing", "upgrade", "reload", "failed deploy"])
def test_a_release_command_is_repeated_until_its_database_is_up(event):
    with new_site(SHOP + RELEASE + WORKER) as site:
        if event == "failed deploy":
            with site.serving():
                assert site.get() == 503
                prepare_broken_release(site)
                site.run("deploy", "shop", status=1)
        with site.serving() as balancer:
            assert site.get() == 503
            if event == "upgrade":
                balancer.upgrade()
            if event == "reload":
                prepare_broken_release(site)
                assert "stays at version 1" in site.run("reload")
            until(lambda: "repeated until it succeeds" in site.run("status"), "the failure in the status")
            assert not (site.folder / "working").exists()
            (site.folder / "database").touch()
            assert await_page(site)["name"] == "one"
            until((site.folder / "working").exists, "the worker")
            assert "release command" not in site.run("status")


def test_abort_ends_a_repeated_release_command_and_a_deploy_still_works():
    with new_site(SHOP + RELEASE) as site:
        (site.folder / "database").write_text("mkdir ../failed && exit 1; touch ../hanging; exec sleep 600")
        with site.serving() as balancer:
            until((site.folder / "hanging").exists, "the second attempt")
            assert site.get() == 503
            site.run("abort", "shop")
            assert_not_repeated(site)
            (site.folder / "current").unlink()
            site.run("reload")
            assert "was stopped" in site.run("status")
            (site.folder / "current").symlink_to("one")
            balancer.upgrade()
            assert_not_repeated(site)
            assert "not started; deploy it" in site.run("status")
            (site.folder / "database").write_text("")
            site.release("two")
            site.run("deploy", "shop")
            assert site.get()["name"] == "two"
            assert (site.folder / "attempts").read_text() == "\n" * 3


def test_a_release_command_that_succeeds_during_a_failing_deploy_is_not_repeated():
    with new_site(SHOP + RELEASE) as site:
        await_deploy = "until [ -e ../state/apps/shop.json ]; do sleep 0.05; done"
        (site.folder / "database").write_text(f"mkdir ../failed && exit 1; touch ../waiting; {await_deploy}")
        with site.serving():
            until((site.folder / "waiting").exists, "the second attempt")
            prepare_broken_release(site)
            site.run("deploy", "shop", status=1)
            assert await_page(site)["name"] == "one"
            assert (site.folder / "attempts").read_text() == "\n" * 2


@pytest.mark.parametrize("outcome", ["good", "canary", "crash"])
def test_the_first_release_command_never_follows_a_later_one(outcome):
    with new_site(SHOP + 'release-command = "grep two release"\n') as site, site.serving():
        assert site.get() == 503
        site.release("two", outcome)
        if outcome == "canary":
            site.run("deploy", "shop", "--canary", "50%")
            assert "the canary was stopped" in site.run("abort", "shop")
        else:
            site.run("deploy", "shop", status=int(outcome == "crash"))
        assert "no earlier version" in site.run("rollback", "shop", status=1)
        assert_not_repeated(site)


def test_late_files_start_an_application_without_a_reload():
    blog = BLOG + 'replica-directory = "two"\nreplica-env-file = "env"\n'
    with new_site(SHOP + blog) as site, site.serving():
        shop = site.get()
        site.configure("maintenance = true\n" + SHOP + blog)
        site.release("two")
        assert "not started" in site.run("status")
        (site.folder / "new").write_text("APP_KEY=late")
        (site.folder / "new").rename(site.folder / "env")
        assert await_page(site, "blog.example")["env"] == {"APP_KEY": "late"}
        assert site.get() == shop and "not started" not in site.run("status")


@pytest.mark.parametrize("is_deployed", [False, True])
def test_the_only_application_waits_for_its_disk_after_a_restart(is_deployed):
    with new_site(SHOP + 'error-page = "one/release"\n' + WORKER) as site:
        with site.serving():
            if is_deployed:
                site.run("deploy", "shop")
        (site.folder / "working").unlink(missing_ok=True)
        (site.folder / "one").rename(site.folder / "unmounted")
        with site.serving():
            assert site.get() == 503
            (site.folder / "unmounted").rename(site.folder / "one")
            assert await_page(site)["name"] == "one"
            until((site.folder / "working").exists, "the worker")


def test_only_the_first_start_needs_the_docker_engine():
    containers = 'docker-socket = "engine.sock"\n' + SHOP + 'docker-image = "shop"\n'
    with new_site(containers) as site:
        site.run("serve", "--port", "0", "--admin-port", "0", status=3)
        for text in [containers + BLOG, containers]:
            site.configure(text)
            with site.serving():
                until(lambda: "times: it has no container: no Docker Engine" in site.run("status"), "repeated starts")
