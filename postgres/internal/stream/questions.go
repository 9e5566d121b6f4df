package stream

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"strconv"

	"github.com/aiondb/aiondb-ha/internal/pgwire"
	"github.com/aiondb/aiondb-ha/protocol"
)

// Before it asks for WAL, a receiver logs in, asks who the server is, and fetches each history file that it lacks. It
// asks again who the server is for each timeline. Each step is a round trip, so the relay sends a far primary all these
// questions with the login, and keeps the answers for the receiver. They do not change while that server is primary.

const (
	identify = "IDENTIFY_SYSTEM\x00"
	// maxAnswer limits an answer. A history file has about 50 bytes for each timeline.
	maxAnswer = 1 << 20
)

// questionsFor returns the commands of a receiver that lacks the history files of some timelines.
func questionsFor(lacking []protocol.Epoch) []string {
	questions := []string{identify}
	for _, timeline := range lacking {
		questions = append(questions, fmt.Sprintf("TIMELINE_HISTORY %d\x00", timeline))
	}
	return questions
}

// withQuestions returns the first message of a receiver, followed by commands.
func withQuestions(hello pgwire.Startup, questions []string) []byte {
	messages := hello.Bytes()
	for _, q := range questions {
		messages = append(messages, pgwire.Message('Q', []byte(q))...)
	}
	return messages
}

// readAnswers reads what a server sends for withQuestions, and no more. It returns the answer to the login, even an
// incomplete one. It leaves out errors, and all answers of a server that has not begun the timeline of the epoch.
func readAnswers(server io.Reader, epoch protocol.Epoch, questions []string) (greeting []byte,
	answers map[string][]byte, _ error) {
	greeting, _, err := readAnswer(server)
	if err != nil {
		return greeting, nil, err
	}
	answers, promoted := map[string][]byte{}, false
	for _, q := range questions {
		answer, row, err := readAnswer(server)
		if err != nil {
			return greeting, nil, err
		}
		if row != nil {
			answers[q] = answer
		}
		promoted = promoted || q == identify && len(row) > 1 && row[1] == strconv.FormatUint(uint64(epoch), 10)
	}
	if !promoted {
		return greeting, nil, nil
	}
	return greeting, answers, nil
}

// readAnswer reads whole messages until the server is ready for a command. row is nil unless a command has succeeded
// with one.
func readAnswer(server io.Reader) (answer []byte, row []string, _ error) {
	for head, failed := make([]byte, messageHead), false; ; {
		if _, err := io.ReadFull(server, head); err != nil {
			return answer, nil, err
		}
		size := int64(binary.BigEndian.Uint32(head[1:])) - 4
		if size < 0 || size > int64(maxAnswer-messageHead-len(answer)) {
			return answer, nil, errors.New("the primary's answer is too long, or has a message without a length")
		}
		body := make([]byte, size)
		if _, err := io.ReadFull(server, body); err != nil {
			return answer, nil, err
		}
		if head[0] == 'R' && string(body) != "\x00\x00\x00\x00" { // it will take the next command for the password
			return answer, nil, pgwire.ErrPassword
		}
		switch answer = append(append(answer, head...), body...); head[0] {
		case 'D':
			row, _ = pgwire.ParseRow(body) // nil after an error
		case 'E':
			failed = true
		case 'Z':
			if failed {
				row = nil
			}
			return answer, row, nil
		}
	}
}
