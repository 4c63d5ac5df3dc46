#!/usr/bin/env bash
# In PostgreSQL 18.6 (conda-forge), a published table with REPLICA IDENTITY FULL refuses every UPDATE and DELETE once it
# has a generated column, although the ALTER TABLE succeeds without a warning. PostgreSQL 15.18 accepts these writes.
# publish_generated_columns = stored cures a stored column, but no option cures a virtual one, which is the default kind.
#
# It needs micromamba.
#
# Seen: 15 stored: accepted; 18 stored: refused; 18 stored and published: accepted; 18 virtual and published: refused
# Exit code 1 if the versions with these pins behave differently.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"

for version in 15.18 18.6; do
  micromamba create --quiet --yes --override-channels --channel conda-forge --prefix "$folder/${version%.*}" \
    postgresql=$version > micromamba.log || { cat micromamba.log; exit 2; }
done

as_owner=()
if [ "$(id -u)" = 0 ]; then  # PostgreSQL refuses to run as root
  chown nobody .
  as_owner=(runuser -u nobody --)
fi

# The arguments are the major version, the kind of the column, and the options of the publication.
try_update() {
  rm -rf data
  "${as_owner[@]}" "$1/bin/initdb" --no-sync --auth=trust data > /dev/null
  "${as_owner[@]}" "$1/bin/pg_ctl" -D data -l server.log -o "-F -h '' -k $folder -c wal_level=logical" start > /dev/null
  "${as_owner[@]}" "$1/bin/psql" --no-psqlrc -h "$folder" postgres > output 2>&1 <<SQL
CREATE TABLE orders (id integer PRIMARY KEY, count integer);
INSERT INTO orders VALUES (1, 1);
ALTER TABLE orders REPLICA IDENTITY FULL;
CREATE PUBLICATION shop FOR TABLE orders $3;
ALTER TABLE orders ADD twice integer GENERATED ALWAYS AS (count * 2) $2;
UPDATE orders SET count = 2;
SQL
  "${as_owner[@]}" "$1/bin/pg_ctl" -D data stop > /dev/null
  case "$(tr '\n' ' ' < output)" in
    *'UPDATE 1 ') echo accepted ;;
    *'cannot update table'*) echo refused ;;
    *) cat output ;;
  esac
}

published='WITH (publish_generated_columns = stored)'
seen="15 stored: $(try_update 15 STORED '')"
seen+="; 18 stored: $(try_update 18 STORED '')"
seen+="; 18 stored and published: $(try_update 18 STORED "$published")"
seen+="; 18 virtual and published: $(try_update 18 '' "$published")"
echo "$seen"
[ "$seen" = "15 stored: accepted; 18 stored: refused; 18 stored and published: accepted; 18 virtual and published: refused" ]
