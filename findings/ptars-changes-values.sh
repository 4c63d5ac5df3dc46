#!/usr/bin/env bash
# ptars 0.0.25 (PyPI), with protobuf 7.37.1: it changes these valid values without an error. Klamm therefore gives it a schema of
# plain scalars, lists and structs, and only bytes that Google's parser has written (tables/formats/protobuf.py).
#
# Seen:
#   a birthday without a year is read as 1970-01-01
#   after a merge, a oneof has 2 members (Google: 1)
#   after a merge, a timestamp has lost its seconds: 1970-01-01 00:00:00.000001 (Google: 1970-01-01 00:01:00.000001)
#   the unknown enum number 7 is read as '7', and written back as 0
# Exit code 1 if these versions behave differently.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
python3 -m venv env
env/bin/pip install --quiet --disable-pip-version-check ptars==0.0.25 protobuf==7.37.1 pyarrow==27.0.0 googleapis-common-protos==1.76.0
seen=$(env/bin/python - <<'PROGRAM'
import ptars
from google.protobuf import descriptor_pb2, descriptor_pool, message_factory, text_format, timestamp_pb2
from google.type import date_pb2

file = text_format.Parse("""
    name: 'm.proto' syntax: 'proto3' dependency: ['google/protobuf/timestamp.proto', 'google/type/date.proto']
    enum_type { name: 'E' value { name: 'ZERO' number: 0 } }
    message_type { name: 'M' oneof_decl { name: 'choice' }
        field { name: 'birthday' number: 1 type: TYPE_MESSAGE type_name: '.google.type.Date' }
        field { name: 'at' number: 2 type: TYPE_MESSAGE type_name: '.google.protobuf.Timestamp' }
        field { name: 'a' number: 3 type: TYPE_INT32 oneof_index: 0 }
        field { name: 'b' number: 4 type: TYPE_INT32 oneof_index: 0 }
        field { name: 'e' number: 5 type: TYPE_ENUM type_name: '.E' } }""", descriptor_pb2.FileDescriptorProto())
descriptor_pool.Default().Add(file)
M = message_factory.GetMessageClass(descriptor_pool.Default().FindMessageTypeByName("M"))
config = ptars.PtarsConfig(timestamp_unit="us", timestamp_tz=None, enum_repr="string")
handler = ptars.HandlerPool([M.DESCRIPTOR.file], config).get_for_message(M.DESCRIPTOR)
# Two messages in a row are valid, and mean their merge.
data = M(birthday={"month": 5, "day": 9}, at={"seconds": 60}, a=1, e=7).SerializeToString() + M(at={"nanos": 1000}, b=2).SerializeToString()
batch, google = handler.list_to_record_batch([data]), M.FromString(data)
row = batch.to_pylist()[0]
print("a birthday without a year is read as", row["birthday"])
print(f"after a merge, a oneof has {sum(row[each] is not None for each in 'ab')} members (Google: {sum(map(google.HasField, 'ab'))})")
print(f"after a merge, a timestamp has lost its seconds: {row['at']} (Google: {google.at.ToDatetime()})")
print(f"the unknown enum number 7 is read as {row['e']!r}, and written back as", M.FromString(handler.record_batch_to_array(batch)[0].as_py()).e)
PROGRAM
)
echo "$seen"
[ "$seen" = "a birthday without a year is read as 1970-01-01
after a merge, a oneof has 2 members (Google: 1)
after a merge, a timestamp has lost its seconds: 1970-01-01 00:00:00.000001 (Google: 1970-01-01 00:01:00.000001)
the unknown enum number 7 is read as '7', and written back as 0" ]
