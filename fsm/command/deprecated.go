package command

// MaxDepth bounded the nesting of unknown fields.
//
// Deprecated: Decode rejects unknown fields.
const MaxDepth = 128
