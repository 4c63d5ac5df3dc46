"""What the registry knows about the keys or the values of one topic."""

from collections.abc import Collection

from ..schemas.registry_client import RegistryClient, expected_shape, path_of
from ..schemas.resolver import Resolver, StraySchemaError
from ..schemas.schema import Schema
from ..schemas.wire_format import Part, SchemaId, subject_of


class Subject:
    """Fetches each schema once. All methods raise `RegistryError` if the registry does not answer."""

    def __init__(self, topic: str, part: Part, registry: RegistryClient | None) -> None:
        self.part: Part = part
        self.name = subject_of(topic, part)
        self.versions: dict[int, Schema] = {}
        """By their numbers, including deleted ones."""
        self._registry = registry
        self._schemas: dict[SchemaId, Schema | None] = {}
        self._was_fetched = False

    def update(self, schema_ids: Collection[SchemaId]) -> None:
        """Fetches new versions, unless all of these ids were known at the last call.

        :raises RegistryError: also if the user may not read the subject
        """
        self._schemas = {schema_id: schema for schema_id, schema in self._schemas.items() if schema is not None}
        own_schemas = set(self.versions.values())
        are_known = all(self._schemas.get(schema_id) in own_schemas for schema_id in schema_ids)
        if self._registry is None or (self._was_fetched and are_known):
            return
        path = path_of("subjects", self.name, "versions")
        with expected_shape():
            numbers = set(self._registry.find(path, deleted=True) or ())
            for number in numbers - self.versions.keys():
                version = self._registry.get(f"{path}/{number:d}", deleted=True)
                if schema := self._fetch(version["id"]):
                    self.versions[number] = schema
        self._was_fetched = True

    def expire(self) -> None:
        """Makes the next `update` look for new versions."""
        self._was_fetched = False

    def schema(self, schema_id: SchemaId) -> Schema | None:
        """Returns the schema that a record names, or None if there is none that the user may read."""
        try:
            return self._fetch(schema_id)
        except StraySchemaError:
            self._schemas[schema_id] = None
            return None

    def _fetch(self, schema_id: SchemaId) -> Schema | None:
        if schema_id not in self._schemas and self._registry is not None:
            self._schemas[schema_id] = Resolver(self._registry).schema(schema_id, self.name)
        return self._schemas.get(schema_id)
