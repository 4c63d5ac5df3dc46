"""The two gRPC services that standard tools expect at every port: health checks and reflection.

The packages grpcio-health-checking and grpcio-reflection have them too. But each version of these needs a grpcio and a
protobuf at least as new as itself, so pip would replace those of a project that Klamm is installed into.

The messages are described here, not in a .proto file, because a process can know only one description of a name, and a
program may import the packages above as well. So these descriptions are in a pool of their own.
"""

import asyncio
from collections.abc import AsyncIterator, Iterable
from typing import Any, Final

import grpc
import grpc.aio
from google.protobuf.descriptor import FileDescriptor
from google.protobuf.descriptor_pb2 import (
    DescriptorProto,
    EnumDescriptorProto,
    EnumValueDescriptorProto,
    FieldDescriptorProto,
    FileDescriptorProto,
    MethodDescriptorProto,
    ServiceDescriptorProto,
)
from google.protobuf.descriptor_pool import Default, DescriptorPool
from google.protobuf.message_factory import GetMessageClass

HEALTH: Final = "grpc.health.v1"
REFLECTION: Final = ("grpc.reflection.v1", "grpc.reflection.v1alpha")  # many tools know the older name only
_NAMES: Final = (f"{HEALTH}.Health", *(f"{package}.ServerReflection" for package in REFLECTION))

_SERVING = 1
_NOT_SERVING = 2
_SERVICE_UNKNOWN = 3
_SCALARS: Final = {
    "bytes": FieldDescriptorProto.TYPE_BYTES,
    "int32": FieldDescriptorProto.TYPE_INT32,
    "string": FieldDescriptorProto.TYPE_STRING,
}


def _message(package: str, name: str, *fields: str) -> DescriptorProto:
    """Returns the descriptor of a message.

    Each field is written as in a .proto file. All that begin with "oneof" are in the same one.
    """
    message = DescriptorProto(name=name)
    for text in fields:
        *labels, kind, field_name, _, number = text.split()
        field = message.field.add(name=field_name, number=int(number), label=FieldDescriptorProto.LABEL_OPTIONAL)
        if kind in _SCALARS:
            field.type = _SCALARS[kind]
        else:
            is_enum = kind.endswith("Status")
            field.type = FieldDescriptorProto.TYPE_ENUM if is_enum else FieldDescriptorProto.TYPE_MESSAGE
            field.type_name = f".{package}.{kind}"
        if "repeated" in labels:
            field.label = FieldDescriptorProto.LABEL_REPEATED
        if "oneof" in labels:
            if not message.oneof_decl:
                message.oneof_decl.add(name="message")
            field.oneof_index = 0
    return message


def _method(package: str, name: str, request: str, response: str, *streaming: str) -> MethodDescriptorProto:
    return MethodDescriptorProto(
        name=name,
        input_type=f".{package}.{request}",
        output_type=f".{package}.{response}",
        client_streaming="client" in streaming,
        server_streaming="server" in streaming,
    )


def _health_file() -> FileDescriptorProto:
    response = _message(HEALTH, "HealthCheckResponse", "HealthCheckResponse.ServingStatus status = 1")
    names = ("UNKNOWN", "SERVING", "NOT_SERVING", "SERVICE_UNKNOWN")
    values = [EnumValueDescriptorProto(name=name, number=number) for number, name in enumerate(names)]
    response.enum_type.append(EnumDescriptorProto(name="ServingStatus", value=values))
    methods = [
        _method(HEALTH, "Check", "HealthCheckRequest", "HealthCheckResponse"),
        _method(HEALTH, "Watch", "HealthCheckRequest", "HealthCheckResponse", "server"),
    ]
    return FileDescriptorProto(
        name="grpc/health/v1/health.proto",
        package=HEALTH,
        syntax="proto3",
        message_type=[_message(HEALTH, "HealthCheckRequest", "string service = 1"), response],
        service=[ServiceDescriptorProto(name="Health", method=methods)],
    )


def _reflection_file(package: str) -> FileDescriptorProto:
    messages = {
        "ServerReflectionRequest": (
            "string host = 1",
            "oneof string file_by_filename = 3",
            "oneof string file_containing_symbol = 4",
            "oneof ExtensionRequest file_containing_extension = 5",
            "oneof string all_extension_numbers_of_type = 6",
            "oneof string list_services = 7",
        ),
        "ExtensionRequest": ("string containing_type = 1", "int32 extension_number = 2"),
        "ServerReflectionResponse": (
            "string valid_host = 1",
            "ServerReflectionRequest original_request = 2",
            "oneof FileDescriptorResponse file_descriptor_response = 4",
            "oneof ExtensionNumberResponse all_extension_numbers_response = 5",
            "oneof ListServiceResponse list_services_response = 6",
            "oneof ErrorResponse error_response = 7",
        ),
        "FileDescriptorResponse": ("repeated bytes file_descriptor_proto = 1",),
        "ExtensionNumberResponse": ("string base_type_name = 1", "repeated int32 extension_number = 2"),
        "ListServiceResponse": ("repeated ServiceResponse service = 1",),
        "ServiceResponse": ("string name = 1",),
        "ErrorResponse": ("int32 error_code = 1", "string error_message = 2"),
    }
    method = _method(
        package, "ServerReflectionInfo", "ServerReflectionRequest", "ServerReflectionResponse", "client", "server"
    )
    return FileDescriptorProto(
        name=f"{package.replace('.', '/')}/reflection.proto",
        package=package,
        syntax="proto3",
        message_type=[_message(package, name, *fields) for name, fields in messages.items()],
        service=[ServiceDescriptorProto(name="ServerReflection", method=[method])],
    )


_POOL: Final = DescriptorPool()
for _file in (_health_file(), *map(_reflection_file, REFLECTION)):
    _POOL.AddSerializedFile(_file.SerializeToString())


def _class(name: str) -> Any:
    return GetMessageClass(_POOL.FindMessageTypeByName(name))


_HealthRequest: Final = _class(f"{HEALTH}.HealthCheckRequest")
_HealthResponse: Final = _class(f"{HEALTH}.HealthCheckResponse")
_ReflectionRequest: Final = _class(f"{REFLECTION[0]}.ServerReflectionRequest")  # the same bytes under both names
_ReflectionResponse: Final = _class(f"{REFLECTION[0]}.ServerReflectionResponse")


class Health:
    """Answers health checks for a server and each of its services. They start as NOT_SERVING, and change together."""

    def __init__(self, services: Iterable[str]) -> None:
        self._services = frozenset(("", *services))
        self._status = _NOT_SERVING
        self._changed = asyncio.Event()

    def set_serving(self, serving: bool) -> None:
        self._status = _SERVING if serving else _NOT_SERVING
        changed, self._changed = self._changed, asyncio.Event()
        changed.set()

    async def check(self, request: Any, context: grpc.aio.ServicerContext[Any, Any]) -> Any:
        if request.service not in self._services:
            await context.abort(grpc.StatusCode.NOT_FOUND, "this server does not have this service")
        return _HealthResponse(status=self._status)

    async def watch(self, request: Any, _: object) -> AsyncIterator[Any]:
        """Sends the status now and after each change, until the client ends the call."""
        while True:
            changed = self._changed
            known = request.service in self._services
            yield _HealthResponse(status=self._status if known else _SERVICE_UNKNOWN)
            await changed.wait()


class Reflection:
    """Tells tools such as grpcurl which services, methods and messages a server has."""

    def __init__(self, services: Iterable[str]) -> None:
        self._services = sorted(services)

    async def info(self, requests: AsyncIterator[Any], _: object) -> AsyncIterator[Any]:
        async for request in requests:
            yield self.response(request)

    def response(self, request: Any) -> Any:
        response = _ReflectionResponse(valid_host=request.host, original_request=request)
        kind = request.WhichOneof("message")
        try:
            if kind == "list_services":
                for name in self._services:
                    response.list_services_response.service.add(name=name)
            elif kind == "file_by_filename":
                _add_files(response, _find("FindFileByName", request.file_by_filename))
            elif kind == "file_containing_symbol":
                _add_files(response, _find("FindFileContainingSymbol", request.file_containing_symbol))
            elif kind == "all_extension_numbers_of_type":
                descriptor = _find("FindMessageTypeByName", request.all_extension_numbers_of_type)
                response.all_extension_numbers_response.base_type_name = descriptor.full_name  # Klamm has no extensions
            else:
                raise KeyError(kind)
        except KeyError:
            code, text = grpc.StatusCode.NOT_FOUND.value
            response.error_response.error_code = code
            response.error_response.error_message = text
        return response


def _find(method: str, name: str) -> Any:
    """Looks up a descriptor by its name.

    :raises KeyError: neither Klamm nor this module has it
    """
    try:
        return getattr(_POOL, method)(name)
    except KeyError:
        return getattr(Default(), method)(name)


def _add_files(response: Any, file: FileDescriptor) -> None:
    """Adds a file and all that it imports."""
    files = {file.name: file}
    waiting = [file]
    while waiting:
        for imported in waiting.pop().dependencies:
            if imported.name not in files:
                files[imported.name] = imported
                waiting.append(imported)
    response.file_descriptor_response.file_descriptor_proto.extend(
        descriptor.serialized_pb for descriptor in files.values()
    )


def add_standard_services(server: grpc.aio.Server, services: Iterable[str], health: Health | None = None) -> Health:
    """Adds both to a server that has these services. Returns the one that must be told when the server is ready.

    :param health: that of another server, if the two are always ready together
    """
    services = tuple(services)
    health = health or Health(services)
    reflection = Reflection((*services, *_NAMES))
    check = grpc.unary_unary_rpc_method_handler(
        health.check, _HealthRequest.FromString, _HealthResponse.SerializeToString
    )
    watch = grpc.unary_stream_rpc_method_handler(
        health.watch, _HealthRequest.FromString, _HealthResponse.SerializeToString
    )
    info = grpc.stream_stream_rpc_method_handler(
        reflection.info, _ReflectionRequest.FromString, _ReflectionResponse.SerializeToString
    )
    handlers = [grpc.method_handlers_generic_handler(_NAMES[0], {"Check": check, "Watch": watch})]
    handlers += [grpc.method_handlers_generic_handler(name, {"ServerReflectionInfo": info}) for name in _NAMES[1:]]
    server.add_generic_rpc_handlers(tuple(handlers))
    return health
