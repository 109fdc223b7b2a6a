"""The case that takes a backup to S3 with the chart's CronJob, and restores it into another release."""

from argparse import Namespace as Options
from dataclasses import replace

from commands import note, require
from counter import counting
from namespace import Json, Namespace
from release import Release, discard

SECRET = "s3"


def values(namespace: Namespace, options: Options) -> Json:
    return {
        "destination": f"s3://{options.s3_bucket}/{namespace.name}",
        # The case starts the Job itself.
        "schedule": "0 0 29 2 *",
        "existingSecret": SECRET,
        "resources": {"requests": {"cpu": "10m", "memory": "64Mi"}},
        "extraVolumes": [{"name": "s3", "secret": {"secretName": SECRET}}],
        "extraVolumeMounts": [{"name": "s3", "mountPath": "/s3", "readOnly": True}],
    }


def add_secret(namespace: Namespace, options: Options) -> None:
    variables = {
        "AWS_ENDPOINT_URL": options.s3_endpoint,
        "AWS_SHARED_CREDENTIALS_FILE": "/s3/credentials",
        # With a profile named, a missing file is an error, and the host's identity is never tried.
        "AWS_PROFILE": "default",
    }
    literals = (f"--from-literal={name}={value}" for name, value in variables.items())
    namespace.kubectl(
        "create", "secret", "generic", SECRET, f"--from-file=credentials={options.s3_credentials}", *literals
    )


def restore(source: Release, target: Release) -> None:
    """Runs `almandine restore` in a pod like that of the backup, which has the credentials."""
    job = source.namespace.get("cronjob", f"{source.name}-backup")["spec"]["jobTemplate"]["spec"]
    container = job["template"]["spec"]["containers"][0]
    container["args"] = ["restore", source.values["backup"]["destination"], f"--node={target.name}:6379"]
    container["env"] = [
        {"name": "REDISCLI_AUTH", "valueFrom": {"secretKeyRef": {"name": target.name, "key": "password"}}}
    ]
    source.namespace.add("batch/v1", "Job", "restore", job)
    source.namespace.finish_job("restore")


def back_up_and_restore(release: Release, options: Options) -> None:
    namespace = release.namespace
    target = replace(release, name="restored").changed(
        {"mode": "standalone", "fullnameOverride": "restored", "backup": {"destination": ""}}
    )
    namespace.kubectl("delete", "job/backup", "job/restore", f"secret/{SECRET}", "--ignore-not-found")
    add_secret(namespace, options)
    release.deploy()
    with counting(release) as counter:
        before = counter.read(release, counter.service)
        namespace.kubectl("create", "job", "backup", f"--from=cronjob/{release.name}-backup")
        target.deploy()
        namespace.finish_job("backup")
        restore(release, target)
        restored, after = counter.read(target, target.name), counter.read(release, counter.service)
    for key, least, value, most in zip(counter.keys, before, restored, after, strict=True):
        require(value.startswith(least), f"the restored {key} lacks writes from before the backup")
        require(most.startswith(value), f"the restored {key} has writes that the source lacks")
    note(f"restored {sum(len(value.split()) for value in restored)} writes")
    discard(namespace, target.name)
