package ops

// Queued is the step of an operation that has not begun.
const Queued = "queued"

// Progress tells operators how far an operation has got. Nodes send it to each other as JSON. No decision depends on
// it, so it also describes operations that are not in Running yet.
type Progress struct {
	Operation
	Text    string `json:",omitempty"` // what runs; "": what Operation.String says
	Step    string
	Waiting string `json:",omitempty"` // what holds it up; "": nothing is known to
}
