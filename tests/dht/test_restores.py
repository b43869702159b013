"""Which data dht starts with after a restore, after Redis has run in its directory, and in a copy of a live directory."""

import itertools
import os
import shutil
import subprocess

import pytest
from support.programs import DHT
from support.redis_server import installed
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

from dht.backup_tools import REPLACING_TOOLS, TOOLS, run_tool
from dht.cluster.replicas import ask
from dht.server import Server
from dht.volumes import PLACEMENTS, Volume, next_second, next_tick

APPENDONLY = ["--appendonly", "yes"]


def value(volume):
    return volume.start(DHT).ask("GET", "key")


def with_backup(path, *settings):
    """Returns a running server whose key is `new`, and an earlier dump in which it is `old`."""
    volume = Volume(path, *settings).start()
    backup = volume.write("SET", "key", "old").save().dump.read_bytes()
    return volume.write("SET", "key", "saved").save().write("SET", "key", "new"), backup


def killed_at_rename(number):
    calls = "rename,renameat,renameat2"
    return [
        "strace",
        "-Df",
        "-o",
        "/dev/null",
        "-e",
        f"trace={calls}",
        "-e",
        f"inject={calls}:signal=KILL:when={number}",
    ]


@pytest.mark.parametrize("ending", ["stop", "kill", "nosave", "no intervals"])
def test_a_restored_dump_is_loaded_once_and_the_log_is_set_aside(tmp_path, ending):
    volume, backup = with_backup(tmp_path)
    if ending == "stop":
        volume.stop()
    volume.dump.write_bytes(backup)
    if ending == "nosave":
        volume.shut_down("NOSAVE")
    elif ending == "no intervals":
        volume.write("CONFIG", "SET", "save", "").stop()
    assert value(volume.kill()) == b"old" and volume.info("rdb_changes_since_last_save") == "0"
    assert value(volume.write("SET", "key", "later").kill()) == b"later"
    assert value(Volume(tmp_path / "set-aside-1")) == b"new"


def test_a_damaged_backup_changes_nothing(tmp_path):
    volume, backup = with_backup(tmp_path)
    volume.stop()
    for damaged in (b"", backup[:-9], backup.replace(b"old", b"odd")):
        volume.dump.write_bytes(damaged)
        assert "Nothing was restored" in volume.refusal()
    volume.dump.unlink()
    assert value(volume) == b"new"


def test_append_only_files_take_precedence_over_a_restored_dump(tmp_path):
    volume, backup = with_backup(tmp_path, *APPENDONLY)
    volume.stop().dump.write_bytes(backup)
    assert value(volume) == b"new" and "NOT loaded" in volume.log()
    volume.stop().dump.write_bytes(backup)
    shutil.rmtree(tmp_path / "appendonlydir")
    assert value(volume) == b"old"


@pytest.mark.parametrize("settings", [[], APPENDONLY])
@pytest.mark.parametrize("is_saved", [True, False])
def test_the_operator_chooses_only_if_both_servers_have_their_own_writes(tmp_path, settings, is_saved):
    volume, _ = with_backup(tmp_path, *settings)
    if is_saved:
        volume.save()
    volume.kill().start(installed()).write("SET", "key", "redis").stop()
    if not is_saved:
        for _ in range(2):
            assert "each have writes that the other lacks" in volume.refusal()
        for era in tmp_path.glob("era-*"):
            shutil.rmtree(era)
    assert value(volume) == b"redis"


def test_an_earlier_dump_of_redis_is_restored_after_a_kill(tmp_path):
    volume = Volume(tmp_path).start(installed()).write("SET", "key", "redis").stop()
    next_second()
    volume.start(DHT).save().write("SET", "key", "dht").kill()
    shutil.copy(tmp_path / "set-aside-1/dump.rdb", tmp_path)
    assert value(volume) == b"redis"


def loaded_file(volume):
    """Returns the file with the data that Redis would load, if dht has written it."""
    return next(volume.path.glob("appendonlydir/*.base.rdb"), volume.dump)


@pytest.mark.parametrize("settings", [[], APPENDONLY])
@pytest.mark.parametrize("placement", PLACEMENTS)
def test_the_latest_dump_is_restored_after_a_kill_again_and_again(tmp_path, settings, placement):
    """Without a new time, dht cannot tell the operator from a tool. It keeps its log or refuses, and names the remedy."""
    for program in [installed(), DHT]:
        volume = Volume(tmp_path / os.path.basename(program), *settings).start(program).write("SET", "key", "good")
        for turn in range(2):
            if program == DHT or not settings:
                volume.settle().save()
            backup = shutil.copytree(volume.path, volume.path.with_suffix(f".{turn}"))
            volume.write("SET", "key", "spoiled").kill()
            next_tick()
            for name in Volume(backup).redis_files():
                PLACEMENTS[placement](backup / name, volume.path / name)
            if program == DHT and placement == "mv":
                assert "era-* away" in volume.refusal()
                volume.remove("era-*")
            elif program == DHT and placement == "cp -p":
                assert value(volume) == b"spoiled" and "to load that instead, move era-* away" in volume.log()
                volume.kill().remove("era-*", "appendonlydir")
                shutil.copytree(backup, volume.path, ignore=shutil.ignore_patterns("era-*"), dirs_exist_ok=True)
            assert volume.start().ask("GET", "key") == b"good"
        if program == DHT and placement in ("cp", "rm and cp"):
            assert "replaces the data" in volume.log() and "set aside" in volume.log()


@pytest.mark.parametrize("settings", [[], APPENDONLY])
@pytest.mark.parametrize("tool", TOOLS)
def test_a_backup_tool_is_no_restore(tmp_path, settings, tool):
    for program in [installed(), DHT]:
        volume = Volume(tmp_path / os.path.basename(program), *settings).start(program)
        volume.write("SET", "key", "saved").settle().save().write("SET", "key", "new").kill()
        run_tool(TOOLS[tool], volume, volume.path.with_suffix(".backup"), volume.redis_files())
        assert volume.start().ask("GET", "key") == (b"new" if settings or program == DHT else b"saved")


@pytest.mark.parametrize("settings", [[], APPENDONLY])
@pytest.mark.parametrize("script", [*REPLACING_TOOLS.values(), 'touch "$@"'], ids=[*REPLACING_TOOLS, "touch"])
def test_no_job_is_a_restore_if_writes_follow_it(tmp_path, settings, script):
    volume, _ = with_backup(tmp_path / "data", *settings)
    run_tool(script, volume, tmp_path / "backup", volume.redis_files())
    assert value(volume.write("SET", "key", "later").kill()) == b"later"


@pytest.mark.parametrize("settings", [[], APPENDONLY])
@pytest.mark.parametrize("tool", REPLACING_TOOLS)
def test_the_operator_chooses_if_a_copy_has_replaced_a_file_that_lacks_writes(tmp_path, settings, tool):
    volume, _ = with_backup(tmp_path / "data", *settings)
    volume.kill()
    next_tick()
    run_tool(REPLACING_TOOLS[tool], volume, tmp_path / "first", volume.redis_files())
    assert "may or may not be meant as a restore" in volume.refusal()
    assert value(volume.remove("dump.rdb", "appendonlydir")) == b"new"
    run_tool(REPLACING_TOOLS[tool], volume.stop(), tmp_path / "second", volume.redis_files())
    assert value(volume) == b"new" and "replaces the data" not in volume.log()


@pytest.mark.parametrize("settings", [[], APPENDONLY])
@pytest.mark.parametrize("change", [4096, 1, 0, -1, -20, -(2**30)])
def test_a_new_length_of_the_servers_own_file_is_no_restore(tmp_path, settings, change):
    """A change of 0 frees the blocks behind the end of the file, as a power cut does on Btrfs."""
    volume, _ = with_backup(tmp_path, *settings)
    path = loaded_file(volume.kill())
    before = path.stat()
    os.truncate(path, max(before.st_size + change, 0))
    os.utime(path, ns=(before.st_atime_ns, before.st_mtime_ns))
    if not volume.try_start():
        assert change < 0 and "to keep" in volume.log()
        volume.remove("dump.rdb", "appendonlydir").start()
    assert volume.ask("GET", "key") == b"new"


@pytest.mark.parametrize("tail", [bytes(4096), b"*1\r\n$4\r\nPING\r\n"], ids=["zeros", "command"])
def test_an_extended_dump_is_no_restore_even_with_a_new_time(tmp_path, tail):
    volume, _ = with_backup(tmp_path)
    volume.kill()
    next_tick()
    with volume.dump.open("ab") as dump:
        dump.write(tail)
    assert value(volume) == b"new"


@pytest.mark.parametrize("settings", [[], APPENDONLY])
def test_a_dump_whose_checksum_is_torn_off_is_no_restore(tmp_path, settings):
    """In a file of Redis, a checksum of 0 means that there is none."""
    volume, _ = with_backup(tmp_path, *settings)
    intact = volume.kill().dump.read_bytes()
    loaded_file(volume).write_bytes(intact[:-8] + bytes(8))
    assert "does not match its checksum" in volume.refusal()
    assert value(volume.remove("dump.rdb", "appendonlydir")) == b"new"


def test_an_emptied_base_does_not_empty_the_server(tmp_path):
    volume, _ = with_backup(tmp_path, *APPENDONLY)
    loaded_file(volume.stop()).write_bytes(b"")
    assert value(volume) == b"new" and "is missing" in volume.log()


def test_touching_the_dump_of_a_stopped_server_restores_it(tmp_path):
    volume, _ = with_backup(tmp_path / "data")
    volume.kill()
    next_tick()
    volume.dump.touch()
    assert value(volume) == b"saved"


def relink(path):
    link = path.with_name("link")
    os.link(path, link)
    link.unlink()


def copy_over_itself(folder):
    shutil.copytree(shutil.copytree(folder, folder.with_name("copy")), folder, dirs_exist_ok=True)


def replace_by_copy(folder, copy_function):
    shutil.copytree(folder.rename(folder.with_name("original")), folder, copy_function=copy_function)


NO_RESTORES = {
    "owner": lambda path, _: os.chown(path, 999, 999),
    "mode": lambda path, _: path.chmod(0o640),
    "label": lambda path, _: os.setxattr(path, "user.label", bytes(200)),
    "hard link": lambda path, folder: os.link(path, folder.with_name("link")),
    "removed hard link": lambda path, _: relink(path),
    "renamed volume": lambda _, folder: folder.rename(folder.with_name("away")).rename(folder),
    "cp -a": lambda _, folder: replace_by_copy(folder, shutil.copy2),
    "cp -r": lambda _, folder: replace_by_copy(folder, shutil.copyfile),
    "cp -a over itself": lambda _, folder: copy_over_itself(folder),
}


@pytest.mark.parametrize("settings", [[], APPENDONLY])
@pytest.mark.parametrize(
    "change", [pytest.param(name, marks=[pytest.mark.root] * (name == "owner")) for name in NO_RESTORES]
)
def test_new_metadata_and_copies_of_the_volume_are_no_restore(tmp_path, settings, change):
    volume, _ = with_backup(tmp_path / "data", *settings)
    NO_RESTORES[change](loaded_file(volume.kill()), volume.path)
    assert value(volume) == b"new" and "replaces the data" not in volume.log()
    assert value(volume.write("SET", "key", "later").kill()) == b"later"


@pytest.mark.parametrize(
    "settings, pattern",
    [
        ([], "dump.rdb"),
        *[(APPENDONLY, f"appendonlydir{part}") for part in ("", "/*", "/*.rdb", "/*.manifest")],
    ],
)
def test_a_missing_file_is_logged_and_the_log_stays(tmp_path, settings, pattern):
    volume, _ = with_backup(tmp_path, *settings)
    assert value(volume.kill().remove(pattern)) == b"new" and "is missing" in volume.log()
    assert volume.stop().start(installed()).ask("GET", "key") == b"new"


def test_deleting_the_append_only_files_revives_no_dump_that_was_ignored(tmp_path):
    volume, backup = with_backup(tmp_path, *APPENDONLY, "--save", "")
    volume.dump.write_bytes(backup)
    assert value(volume.stop().remove("appendonlydir")) == b"new" and "NOT loaded" in volume.log()
    volume.stop()
    assert value(Volume(tmp_path)) == b"old"


@pytest.mark.parametrize("program", [installed(), DHT], ids=["redis", "dht"])
@pytest.mark.parametrize("words", [[], ["SAVE"]])
def test_append_only_files_that_are_restored_before_the_stop_are_loaded(tmp_path, program, words):
    volume = Volume(tmp_path / "data", *APPENDONLY).start(program).write("SET", "key", "old")
    backup = shutil.copytree(volume.stop().path / "appendonlydir", tmp_path / "backup")
    volume.start().write("SET", "key", "new").remove("appendonlydir")
    shutil.copytree(backup, volume.path / "appendonlydir")
    assert volume.shut_down(*words).start().ask("GET", "key") == b"old"


@pytest.mark.parametrize("ending", [Volume.kill, lambda volume: volume.shut_down("NOSAVE")], ids=["kill", "nosave"])
@pytest.mark.parametrize("change", ["renamed volume", "mode", "removed hard link", "cp -a", "cp -r"])
def test_a_download_into_the_directory_is_no_restore(tmp_path, ending, change):
    volume = Volume(tmp_path / "data").start()
    ending(volume.download_into_place().write("SET", "key", "new"))
    next_tick()
    NO_RESTORES[change](volume.dump, volume.path)
    assert value(volume) == b"new"


def test_a_download_during_a_slow_start_is_no_restore(tmp_path):
    slowly = ["strace", "-D", "-o", "/dev/null", "-e", "inject=inotify_add_watch:delay_enter=1s"]
    volume = Volume(tmp_path / "data").start(under=slowly)
    volume.download_into_place().write("SET", "key", "new").kill()
    next_tick()
    NO_RESTORES["mode"](volume.dump, volume.path)
    assert value(volume) == b"new"


@pytest.mark.parametrize("place", [os.rename, shutil.copy2], ids=["mv", "cp -p"])
def test_a_download_that_is_put_in_place_is_restored(tmp_path, place):
    volume = Volume(tmp_path / "data").start().write("SET", "key", "old").save().download(tmp_path / "backup")
    volume.write("FLUSHALL").kill()
    next_tick()
    place(tmp_path / "backup", volume.dump)
    for path in [*volume.path.rglob("*"), volume.path]:
        path.chmod(path.stat().st_mode | 0o040)
    assert value(volume) == b"old"


def test_the_latest_dump_is_restored_into_a_copy_of_the_volume(tmp_path):
    volume, _ = with_backup(tmp_path / "data")
    copy = Volume(shutil.copytree(volume.kill().path, tmp_path / "copy"))
    next_tick()
    shutil.copyfile(volume.dump, copy.dump)
    assert value(copy) == b"saved"


def test_the_operator_chooses_if_redis_has_continued_outdated_append_only_files(tmp_path):
    appending = Volume(tmp_path, *APPENDONLY).start().stop()
    Volume(tmp_path).start().write("SET", "key", "dht").stop()
    assert "each have writes" in appending.start(installed()).write("SET", "other", "redis").stop().refusal()


def test_a_kill_at_any_step_of_a_restore_leaves_a_directory_that_restores(tmp_path):
    volume, backup = with_backup(tmp_path / "data")
    volume.stop().dump.write_bytes(backup)
    for step in itertools.count(1):
        volume.path = shutil.copytree(tmp_path / "data", tmp_path / str(step))
        has_started = volume.try_start(under=killed_at_rename(step))
        assert value(volume.kill()) == b"old"
        volume.kill()
        if has_started:
            break
    assert step > 5


@pytest.mark.parametrize(
    "name", ["appendonlydir/temp-dht-appendonly.aof", "appendonlydir/temp-appendonly.aof.manifest", "temp-dht-dump.rdb"]
)
@pytest.mark.parametrize("is_from_redis", [True, False])
def test_a_kill_while_a_dump_is_put_in_place_is_no_restore(tmp_path, name, is_from_redis):
    volume = Volume(tmp_path, *APPENDONLY)
    volume.start(installed() if is_from_redis else DHT).write("SET", "key", "first").stop()
    volume.start(DHT, [*killed_at_rename(1), "-P", tmp_path / name]).write("SET", "key", "dht")
    if not is_from_redis and name.endswith(".manifest"):
        # Only a dump that finds no manifest of dht writes one.
        volume.remove("appendonlydir")
    with pytest.raises(ConnectionError):
        volume.save()
    assert value(volume.kill()) == b"dht" and "replaces the data" not in volume.log()
    assert volume.stop().start(installed()).ask("GET", "key") == b"dht"


@pytest.mark.parametrize("settings", [[], APPENDONLY])
def test_a_copy_of_a_live_directory_starts_and_the_same_damage_in_place_is_refused(tmp_path, settings):
    volume, _ = with_backup(tmp_path / "data", *settings)
    copy = Volume(volume.copy_while_writing(tmp_path / "copy"), *settings)
    volume.kill()
    for log in copy.path.glob("era-*/*.log"):
        shutil.copy(log, volume.path / log.relative_to(copy.path))
    assert "dht salvage" in volume.refusal()
    for command in ["check", "export"]:
        for directory, advice in [(volume.path, "dht salvage"), (copy.path, "try that on a second copy")]:
            done = subprocess.run([DHT, command, directory], capture_output=True, check=False, timeout=WAIT_SECONDS_MAX)
            assert done.returncode == 5 and advice in done.stderr.decode(), done.stderr
    assert value(copy) == b"new" and "is a copy" in copy.log()
    assert value(copy.write("SET", "key", "later").kill()) == b"later" and "is a copy" not in copy.log()


def test_a_backup_that_still_has_the_log_from_before_a_restore_has_the_latest_data(tmp_path):
    volume, backup = with_backup(tmp_path / "data")
    copy = Volume(volume.write("SET", "undone", 1).save().copy_while_writing(tmp_path / "copy"))
    volume.stop().dump.write_bytes(backup)
    expected = volume.start().write("SET", "later", 1).save().contents()
    shutil.copytree(volume.kill().path, copy.path, dirs_exist_ok=True)
    assert copy.start().contents() == expected


@pytest.mark.parametrize("ending", [Volume.stop, Volume.kill])
@pytest.mark.parametrize("later_options", [[], ["--cores", "0"]])
def test_a_backup_that_is_copied_over_a_later_log_is_not_mixed_with_it(tmp_path, ending, later_options):
    volume = Volume(tmp_path / "data").start().write("SET", "key", "old").save()
    until(lambda: "none" not in next(volume.path.glob("era-*/core-0.watermark")).read_text(), "a watermark")
    backup = shutil.copytree(ending(volume).path, tmp_path / "backup")
    later = Volume(volume.path, *later_options).start().write("SET", "key", "new").write("BGREWRITEAOF")
    until(lambda: later.info("aof_rewrite_in_progress") == "0", "the snapshot")
    shutil.copytree(backup, later.stop().path, dirs_exist_ok=True)
    assert value(volume) == b"old"


def test_a_copy_whose_log_ends_before_the_last_save_needs_an_intact_dump(tmp_path):
    volume, _ = with_backup(tmp_path / "data")
    copy = Volume(volume.copy_while_writing(tmp_path / "copy"))
    [log] = [log for log in copy.path.glob("era-*/*.log") if b"saved" in log.read_bytes()]
    os.truncate(log, log.read_bytes().index(b"saved"))
    copy.dump.unlink()
    assert "truncated" in copy.refusal()
    shutil.copy(volume.dump, copy.dump)
    assert value(copy) == b"saved"


def test_a_copy_without_settings_of_redis_needs_an_intact_snapshot(tmp_path):
    volume = Volume(tmp_path / "data")
    with Server("--data", volume.path, "--log-segment", "256kb") as server:
        volume.resp = server.resp
        # The name of the directory must not be mistaken for the name of the damaged file.
        copy = volume.fill(300, 1000).save().copy_while_writing(tmp_path / "core-0.snapshot.copy")
    assert not volume.dump.exists()
    damaged = Volume(shutil.copytree(copy, tmp_path / "damaged"))
    os.truncate(next(damaged.path.glob("era-*/core-0.snapshot")), 200_000)
    assert "core-0.snapshot" in damaged.refusal()
    with Server("--data", copy) as server:
        assert ask(server.resp, "DBSIZE") == 300 and "is a copy" in server.log()


def test_a_cluster_member_writes_dumps_but_neither_restores_nor_starts_from_a_short_copy(tmp_path):
    ports = [f"--{name}-port=0" for name in ("link", "frame", "metrics")]
    volume, backup = with_backup(tmp_path / "data", "--key-file", tmp_path / "key", *ports)
    copy = volume.copy_while_writing(tmp_path / "copy")
    assert b"new" in volume.stop().dump.read_bytes()
    volume.dump.write_bytes(backup)
    assert "never restores" in volume.start().log()
    until(lambda: volume.ask("GET", "key") == b"new", "the data of the log")
    volume.stop().path = copy
    assert "dht salvage" in volume.refusal()
