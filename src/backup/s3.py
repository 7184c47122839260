"""Accesses the files under one prefix of an S3 bucket, using boto3. The import takes 0.2 s, so most hooks avoid it."""

from __future__ import annotations

import contextlib
import hashlib
import logging
import ssl
import tempfile
import urllib.parse
from collections.abc import Callable, Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import boto3
from boto3.s3.transfer import S3Transfer, TransferConfig
from botocore.config import Config
from botocore.exceptions import ClientError
from botocore.utils import conditionally_calculate_md5

from backup.s3_settings import Access
from controller.unit.failure import Failure
from dbaccessor.support.sanitize import MAX_REASON_CHARACTERS, plain

ATTEMPTS = 5
_TRANSFER = TransferConfig(multipart_threshold=64 << 20, multipart_chunksize=16 << 20, max_concurrency=2)
_REDIRECT_STATUSES = (301, 302, 307, 308)

for chatty in ("boto3", "botocore", "s3transfer", "urllib3"):
    logging.getLogger(chatty).setLevel(logging.CRITICAL)  # Their logs quote requests, including the access key.


@contextlib.contextmanager
def open_bucket(access: Access, *, in_hook: bool = False) -> Iterator[Bucket]:
    """Open the bucket. Any error in the block is raised as Failure, with the keys redacted from the message.

    With `in_hook`, requests have a short timeout and are not retried.
    """
    timeout_seconds, attempts = (3, 1) if in_hook else (60, ATTEMPTS)
    try:
        with tempfile.NamedTemporaryFile("w") as ca_file:
            system_ca_path = ssl.get_default_verify_paths().cafile
            print(
                access.ca,
                Path(system_ca_path).read_text() if system_ca_path else "",
                sep="\n",
                file=ca_file,
                flush=True,
            )
            config = Config(
                s3={"addressing_style": "virtual" if access.by_host else "path"},
                proxies=dict.fromkeys(("http", "https"), access.proxy) if access.proxy else {},
                connect_timeout=timeout_seconds,
                read_timeout=timeout_seconds,
                retries={"mode": "legacy", "total_max_attempts": attempts},  # Only this mode retries every 429.
                # Many servers lack the newer checksums. All check Content-MD5, which `Bucket` adds.
                request_checksum_calculation="when_required",
                response_checksum_validation="when_required",
            )
            session = boto3.Session(access.access_key, access.secret_key, region_name=access.region or "us-east-1")
            verify = ca_file.name if access.ca or system_ca_path else None
            client = session.client("s3", endpoint_url=access.endpoint or None, verify=verify, config=config)
            with contextlib.closing(client):
                yield Bucket(client, access)
    except Exception as error:  # noqa: BLE001  # boto3, botocore, s3transfer and urllib3 each have their own.
        reason = str(error) or type(error).__name__
        for key in (access.secret_key, access.access_key):
            reason = reason.replace(key, "…")
        raise Failure(plain(reason, MAX_REASON_CHARACTERS)) from None


def _reject_redirect(http_response: Any, parsed: dict[str, Any], **_: object) -> None:
    """Raise Failure with the remedy if the response says that the bucket is served elsewhere."""
    error = parsed.get("Error", {})
    # AWS sends this error instead of a redirect for a bucket in an opt-in region.
    is_in_opt_in_region = error.get("Code") == "IllegalLocationConstraintException"
    if http_response.status_code not in _REDIRECT_STATUSES and not is_in_opt_in_region:
        return
    if region := http_response.headers.get("x-amz-bucket-region") or error.get("Region"):
        raise Failure(
            f"the bucket is in region {region}: set `region` to {region} and `endpoint` to that region's URL"
            " (for AWS, unset `endpoint`)"
        )
    location = urllib.parse.urlsplit(http_response.headers.get("location", ""))
    target = f"{location.scheme}://{location.netloc}" if location.netloc else error.get("Endpoint", "another URL")
    raise Failure(f"the server redirects to {target}: set `endpoint` and `region` to those of the bucket")


def _reject_redirected_region_lookup(response: tuple[Any, dict[str, Any]] | None, **_: object) -> None:
    """Raise Failure if HeadBucket is redirected without a region.

    botocore calls HeadBucket to find the region of a redirect, and would otherwise recurse forever.
    """
    if response is not None and "x-amz-bucket-region" not in response[0].headers:
        _reject_redirect(*response)


class Bucket:
    def __init__(self, client: Any, access: Access) -> None:
        self._client = client
        self._name = access.bucket
        self._prefix = access.folder
        self.url = f"s3://{access.bucket}/{access.folder}"
        for operation in ("PutObject", "UploadPart"):
            client.meta.events.register(f"before-call.s3.{operation}", conditionally_calculate_md5)
        client.meta.events.register("after-call.s3", _reject_redirect)
        client.meta.events.register("needs-retry.s3.HeadBucket", _reject_redirected_region_lookup)
        members = client.meta.service_model.operation_model("PutObject").input_shape.members
        # `upload_file` rejects some PutObject headers, such as If-None-Match. A fixed checksum would match only one
        # file.
        allowed = {name for name in S3Transfer.ALLOWED_UPLOAD_ARGS if not name.startswith("Checksum")}
        allowed = (allowed | {"ChecksumAlgorithm"}) & members.keys()
        argument_by_header = {members[name].serialization.get("name", "").lower(): name for name in allowed}
        self._upload_args: dict[str, Any] = {}
        for header, value in access.headers.items():
            if header.startswith("x-amz-meta-"):
                self._upload_args.setdefault("Metadata", {})[header.removeprefix("x-amz-meta-")] = value
            elif header in argument_by_header:
                self._upload_args[argument_by_header[header]] = value
            else:
                raise Failure(f"`attributes` contains {header}, which is not allowed in an upload: remove it")
        self._download_args = {
            name: value for name, value in self._upload_args.items() if name.startswith("SSECustomer")
        }

    def put(self, name: str, file: Path) -> None:
        """Upload a file and verify it by reading it back, unless it goes straight to an archive storage class."""
        self._client.upload_file(str(file), self._name, self._prefix + name, dict(self._upload_args), Config=_TRANSFER)
        if self._upload_args.get("StorageClass") in ("GLACIER", "DEEP_ARCHIVE"):
            return
        copy_hash = hashlib.sha256()
        self.get(name, copy_hash.update)
        with file.open("rb") as content:
            if copy_hash.digest() != hashlib.file_digest(content, "sha256").digest():
                raise Failure(f"{name} differs from the uploaded file: the copy is corrupt")

    def get(self, name: str, write: Callable[[bytes], object]) -> None:
        sink = SimpleNamespace(write=write)
        self._client.download_fileobj(
            self._name, self._prefix + name, sink, dict(self._download_args), Config=_TRANSFER
        )

    def delete(self, name: str) -> None:
        self._client.delete_object(Bucket=self._name, Key=self._prefix + name)

    def check_permissions(self, name: str) -> None:
        """Check the permissions by listing the prefix, then writing and deleting an empty file."""
        self._client.list_objects_v2(Bucket=self._name, Prefix=self._prefix, MaxKeys=1)
        self._client.put_object(Bucket=self._name, Key=self._prefix + name, Body=b"", **self._upload_args)
        self.delete(name)

    def sizes(self) -> dict[str, int]:
        """Return the size of each file, by name."""
        sizes = dict[str, int]()
        continuation = dict[str, str]()
        while True:
            page = self._client.list_objects_v2(Bucket=self._name, Prefix=self._prefix, Delimiter="/", **continuation)
            sizes |= {entry["Key"].removeprefix(self._prefix): entry["Size"] for entry in page.get("Contents", ())}
            if page.get("NextContinuationToken", "") in ("", *continuation.values()):
                return sizes
            continuation = {"ContinuationToken": page["NextContinuationToken"]}

    def abort_uploads(self, is_abandoned: Callable[[str], bool]) -> None:
        """Abort abandoned multipart uploads, if permitted. Their parts don't appear in listings but are billed."""
        with contextlib.suppress(ClientError):
            for upload in self._client.list_multipart_uploads(Bucket=self._name, Prefix=self._prefix).get(
                "Uploads", ()
            ):
                if is_abandoned(upload["Key"].removeprefix(self._prefix)):
                    self._client.abort_multipart_upload(
                        Bucket=self._name, Key=upload["Key"], UploadId=upload["UploadId"]
                    )
