package jsonlstore

// OpaqueCommand was the name in Stats.Commands for payloads that are not commands of AionDB.
//
// Deprecated: Stats counts them as "json", "text" and "binary".
const OpaqueCommand = "opaque"
