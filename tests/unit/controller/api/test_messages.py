"""Juju's RPC framing: lenient decoding, clear errors, and the encoding that Juju's clients expect."""

from __future__ import annotations

import json

import pytest
from hypothesis import given
from hypothesis import strategies as st

from controller.api import messages
from controller.api.scopes import HostPort


def test_a_request_of_libjuju_is_read_and_its_unknown_fields_are_ignored():
    text = json.dumps(
        {
            "type": "Admin",
            "request": "Login",
            "version": 3,
            "params": {"auth-tag": "user-admin", "credentials": "s3cret", "client-version": "3.6.1", "cli-args": "x"},
            "request-id": 1,
            "trace-id": "new",
        }
    )

    asked = messages.decode_request(text)
    params = messages.decode_params(asked, messages.LoginParams)

    assert (asked.type, asked.version, asked.request, asked.request_id) == ("Admin", 3, "Login", 1)
    assert (params.auth_tag, params.credentials, params.epoch) == ("user-admin", "s3cret", None)


def test_request_round_trips():
    sent = messages.encode_request(
        7, "NotifyWatcher", 1, "Next", "3", messages.Entities((messages.Entity("machine-0"),))
    )

    asked = messages.decode_request(sent)

    assert (asked.request_id, asked.id) == (7, "3")
    assert messages.decode_params(asked, messages.Entities).entities == (messages.Entity("machine-0"),)


def test_result_has_no_error_key_for_libjuju():
    assert json.loads(messages.encode_result(1, messages.Nothing())) == {"request-id": 1, "response": {}}


def test_error_has_the_message_and_code_of_juju():
    sent = json.loads(messages.encode_error(4, messages.RPCError("permission denied", messages.UNAUTHORIZED)))

    assert sent == {"request-id": 4, "response": {}, "error": "permission denied", "error-code": "unauthorized access"}


def test_error_response_is_raised_with_its_code():
    found = messages.decode_response(
        messages.encode_error(4, messages.RPCError("no", messages.TRY_AGAIN, {"seconds": 3}))
    )

    with pytest.raises(messages.RPCError, match="no") as raised:
        messages.decode_result(found, messages.Nothing)
    assert (raised.value.code, raised.value.info) == (messages.TRY_AGAIN, {"seconds": 3})


def test_result_of_another_shape_raises_bad_message():
    found = messages.decode_response(messages.encode_result(1, {"servers": 5}))

    with pytest.raises(messages.BadMessage, match="HostPortsResult"):
        messages.decode_result(found, messages.HostPortsResult)


@pytest.mark.parametrize(
    ("text", "number"),
    [
        ("", 0),
        ("[]", 0),
        ("{}", 0),
        ("\x00", 0),
        ('{"request-id": 3}', 3),
        ('{"request-id": 3, "type": 5, "request": "Login"}', 3),
        ('{"request-id": 3, "type": "", "request": ""}', 3),
        ('{"request-id": 0, "type": "Admin", "request": "Login"}', 0),
        ('{"request-id": -1, "type": "Admin", "request": "Login"}', 0),
        ('{"request-id": 1e400, "type": "Admin", "request": "Login"}', 0),
        ("[" * 100_000, 0),
    ],
)
def test_invalid_request_raises_bad_message_with_its_id(text: str, number: int):
    with pytest.raises(messages.BadMessage) as raised:
        messages.decode_request(text)
    assert raised.value.request_id == number


def test_invalid_params_raise_bad_request_naming_method_and_field():
    asked = messages.decode_request(messages.encode_request(1, "Admin", 3, "Login", params={"auth-tag": 5}))

    with pytest.raises(messages.RPCError, match=r"Admin\(3\)\.Login.*auth-tag") as raised:
        messages.decode_params(asked, messages.LoginParams)
    assert raised.value.code == messages.BAD_REQUEST


def test_null_params_decode_as_defaults():
    asked = messages.decode_request('{"request-id": 1, "type": "A", "request": "B", "params": null}')

    assert messages.decode_params(asked, messages.Entities) == messages.Entities()


def test_a_login_result_has_the_keys_of_juju_and_a_list_for_each_controller():
    one = HostPort("10.0.0.1", 17070)
    other = HostPort("fd00::2", 17070)
    found = messages.LoginResult(
        controller_tag="controller-u",
        server_version=messages.SERVER_VERSION,
        servers=((one,), (other,)),
        facades=(messages.FacadeVersions("Pinger", (1,)),),
        user_info=messages.UserInfo(display_name="admin", identity="user-admin", controller_access="superuser"),
    )

    sent = json.loads(messages.encode_result(1, found))["response"]

    assert sent["servers"][0] == [
        {"value": "10.0.0.1", "port": 17070, "type": "ipv4", "scope": "local-cloud", "space-name": ""}
    ]
    assert sent["facades"] == [{"name": "Pinger", "versions": [1]}]
    assert sent["user-info"]["controller-access"] == "superuser"
    assert (str(one), str(other)) == ("10.0.0.1:17070", "[fd00::2]:17070")


@given(st.binary(max_size=200) | st.text(max_size=200))
def test_decoding_arbitrary_data_raises_only_bad_message(data: str | bytes):
    for read in (messages.decode_request, messages.decode_response):
        try:
            read(data)
        except messages.BadMessage:
            continue
