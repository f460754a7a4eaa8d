"""An object store for backups, served by rclone. A bucket is a directory."""

import shutil

from .layout import BRIDGE_ADDRESS, world_directory
from .processes import start_daemon

ADDRESS = f"{BRIDGE_ADDRESS}:9000"
BUCKET = "bucket"

# What a program needs in its environment to use the store.
ENVIRONMENT = {
    "AWS_ACCESS_KEY_ID": "annals",
    "AWS_SECRET_ACCESS_KEY": "only-for-tests",
    "AWS_REGION": "eu-central-1",
    "AWS_ENDPOINT": f"http://{ADDRESS}",
    "AWS_ALLOW_HTTP": "true",
}


def bucket_directory():
    return world_directory() / "s3" / BUCKET


def start():
    bucket_directory().mkdir(parents=True)
    key = f"{ENVIRONMENT['AWS_ACCESS_KEY_ID']},{ENVIRONMENT['AWS_SECRET_ACCESS_KEY']}"

    # With a short cache of directories, rclone soon sees that the harness has emptied the bucket. The time must not
    # be zero, because it is also the period of a timer for each directory, which would then use all cores.
    options = [f"--addr={ADDRESS}", f"--auth-key={key}", "--dir-cache-time=1s"]
    start_daemon("s3", "rclone", "serve", "s3", bucket_directory().parent, *options)


def empty_bucket():
    for entry in bucket_directory().iterdir():
        shutil.rmtree(entry)
