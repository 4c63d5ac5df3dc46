"""The service of proto/records.proto: plain records for programs in any language, from any broker."""
