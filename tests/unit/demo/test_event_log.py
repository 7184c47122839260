from demo import event_log

TEXTS = [
    "controller 0 leads",
    "controller 1 joined as a voter",
    "controller 1 leads, after controller 0",
    "epoch 2 began: forced reconfiguration to controller 1 alone",
]


def test_a_complete_history_lacks_nothing():
    assert event_log.missing(TEXTS, ["0", "0", "1"], ["1"]) == []


def test_missing_names_leaders_joins_and_the_reconfiguration():
    lacking = event_log.missing(TEXTS[:3], ["0", "1", "0"], ["1", "2"])

    assert lacking == ["controller 0 leads", "controller 2 joined", "forced reconfiguration"]
