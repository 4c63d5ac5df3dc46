#!/usr/bin/env bash
# obstore 0.12.1 (PyPI) with Garage 2.2.0 (conda-forge): deleting a key that does not exist succeeds in S3, and in Garage too. But
# obstore sends the delete of a single key as a bulk request (DeleteObjects), and there Garage reports the missing key as an error.
# So a delete that is repeated after a lost answer fails. Klamm sets `disable_bulk_delete` (broker/bucket/cloud_store.py).
#
# Needs micromamba, and the ports 28420 and 28421.
# Seen: by default: GenericError; with disable_bulk_delete: done
# Exit code 1 if these versions behave differently.
set -euo pipefail
folder=$(mktemp -d)
trap 'kill $(jobs -p) 2>/dev/null || true; wait; rm -rf "$folder"' EXIT
cd "$folder"
micromamba create --quiet --yes --prefix "$folder/server" --channel conda-forge garage=2.2.0
python3 -m venv env
env/bin/pip install --quiet --disable-pip-version-check obstore==0.12.1
random() { python3 -c "import secrets; print(secrets.token_hex($1))"; }
export AWS_ACCESS_KEY_ID=GK$(random 12) AWS_SECRET_ACCESS_KEY=$(random 32)
cat > garage.toml <<CONFIG
metadata_dir = "meta"
data_dir = "data"
db_engine = "sqlite"
replication_factor = 1
rpc_secret = "$(random 32)"
rpc_bind_addr = "127.0.0.1:28421"
rpc_public_addr = "127.0.0.1:28421"
[s3_api]
s3_region = "us-east-1"
api_bind_addr = "127.0.0.1:28420"
CONFIG
server/bin/garage -c garage.toml server 2>/dev/null &
garage() { server/bin/garage -c garage.toml "$@" 2>/dev/null; }
for _ in $(seq 100); do garage status >/dev/null && break; sleep 0.2; done
{
  garage layout assign -z here -c 1G "$(garage node id -q | cut -d@ -f1)"
  garage layout apply --version 1
  garage key import --yes "$AWS_ACCESS_KEY_ID" "$AWS_SECRET_ACCESS_KEY"
  garage bucket create bucket
  garage bucket allow --read --write --key "$AWS_ACCESS_KEY_ID" bucket
} >/dev/null
seen=$(env/bin/python - <<'PROGRAM'
from obstore.store import S3Store


def delete(**options):
    store = S3Store("bucket", endpoint="http://127.0.0.1:28420", client_options={"allow_http": True}, **options)
    try:
        store.delete("missing")
    except Exception as error:
        return type(error).__name__
    return "done"


print(f"by default: {delete()}; with disable_bulk_delete: {delete(disable_bulk_delete=True)}")
PROGRAM
)
echo "$seen"
[ "$seen" = "by default: GenericError; with disable_bulk_delete: done" ]
