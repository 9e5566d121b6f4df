package settings

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"regexp"
	"strings"
	"unicode"

	"github.com/tailscale/hujson"
	"go.yaml.in/yaml/v3"

	"github.com/aiondb/aiondb-ha/internal/textinput"
)

// maxBrackets bounds the nesting of a config file. The parser of JSON recurses without a limit.
const maxBrackets = 1000

// member is a name and its value in a config file.
type member struct {
	name  string
	line  int
	items []string // none for null
	ok    bool     // false: neither a scalar nor a list of strings
}

var (
	beginsAsJSON = regexp.MustCompile(`^(\s|#.*\n)*([{"]|/[/*])`)
	// quotedInput matches the parts of the parsers' errors that repeat a value, which may be a secret.
	quotedInput = regexp.MustCompile(`(?s)(invalid literal|unknown anchor).*`)
	outerBlanks = regexp.MustCompile(`(?m)^[\t\p{Zs}\p{Cf}]+|[\t\p{Zs}\p{Cf}\x1a]+$`)
	// afterKey matches the front of a line up to a no-break space after its key or dash.
	afterKey = regexp.MustCompile(`(?m)^( *(?:["\w-]+:|-))\p{Zs}+`)
)

// parseFile reads a config file: JSON, which may have comments and trailing commas, or YAML.
// The content decides, not the name of the file.
func parseFile(raw []byte) ([]member, error) {
	text := []byte(string(bytes.Runes(textinput.Decode(raw)))) // a comment may be in any encoding
	text = afterKey.ReplaceAll(outerBlanks.ReplaceAllFunc(text, plainBlanks), []byte("$1 "))
	if bytes.Count(text, []byte("["))+bytes.Count(text, []byte("{")) > maxBrackets {
		return nil, fmt.Errorf("it has more than %d brackets: name a file with settings", maxBrackets)
	}
	tree, jsonErr := hujson.Parse(append(text, '\n'))
	if object, is := tree.Value.(*hujson.Object); is && jsonErr == nil {
		return jsonMembers(object, text), nil
	}
	members, err := yamlMembers(text)
	if err != nil && jsonErr != nil && beginsAsJSON.Match(text) {
		return nil, jsonError(text)
	}
	return members, err
}

// plainBlanks replaces tabs and the spaces of web pages, which YAML does not accept as indentation.
func plainBlanks(blanks []byte) []byte {
	return bytes.Map(func(r rune) rune {
		if unicode.Is(unicode.Cf, r) {
			return -1
		}
		return ' '
	}, blanks)
}

var hashComment = regexp.MustCompile(`(?m)^ *#.*`)

// jsonError explains the first mistake in text, which is not one of its comment lines.
func jsonError(text []byte) error {
	_, err := hujson.Parse(hashComment.ReplaceAll(text, nil))
	if err == nil {
		return errors.New("the JSON has comments of two kinds: begin all with //")
	}
	cause := quotedInput.ReplaceAllString(strings.TrimPrefix(err.Error(), "hujson: "), "$1")
	for sign, hint := range map[string]string{
		"unexpected EOF":        "the closing } is missing",
		"expecting ','":         "a comma is missing before it",
		"after top-level value": "there is text before the opening { or after the closing }",
		"invalid literal":       `text needs quotes, and a backslash is \\`,
	} {
		if strings.Contains(cause, sign) {
			cause += ": " + hint
		}
	}
	return fmt.Errorf("%s: fix the JSON", cause)
}

func jsonMembers(object *hujson.Object, text []byte) (members []member) {
	line, at := 1, 0
	for _, pair := range object.Members {
		line, at = line+bytes.Count(text[at:pair.Name.StartOffset], []byte("\n")), pair.Name.StartOffset
		name, _ := pair.Name.Value.(hujson.Literal)
		m := member{name: name.String(), line: line, ok: true}
		switch v := pair.Value.Value.(type) {
		case hujson.Literal:
			if v.Kind() != 'n' {
				m.items = []string{v.String()}
			}
		case *hujson.Array:
			for _, element := range v.Elements {
				item, _ := element.Value.(hujson.Literal)
				m.items, m.ok = append(m.items, item.String()), m.ok && item.Kind() == '"'
			}
		default:
			m.ok = false
		}
		members = append(members, m)
	}
	return members
}

func yamlMembers(text []byte) (members []member, err error) {
	for decoder := yaml.NewDecoder(bytes.NewReader(text)); ; {
		var document yaml.Node
		if err := decoder.Decode(&document); errors.Is(err, io.EOF) {
			return members, nil
		} else if err != nil {
			cause := quotedInput.ReplaceAllString(strings.TrimPrefix(err.Error(), "yaml: "), "$1")
			if first, _, _ := bytes.Cut(text, []byte("\n")); !strings.HasPrefix(cause, "line ") &&
				yaml.Unmarshal(first, new(yaml.Node)) != nil {
				cause = "line 1: " + cause // the parser does not name that one
			}
			return nil, fmt.Errorf("%s: fix the YAML: each line is `name: value`, and a value may need quotes", cause)
		}
		switch root := document.Content[0]; {
		case root.Tag == "!!null":
		case root.Kind != yaml.MappingNode:
			return nil, fmt.Errorf("line %d is not a JSON object such as {\"node_id\": 1}, nor YAML such as `node_id: 1`",
				root.Line)
		case len(members) > 0:
			return nil, fmt.Errorf("line %d: a second document: give each node a file of its own", root.Line)
		default:
			for i := 0; i < len(root.Content); i += 2 {
				members = append(members, yamlMember(root.Content[i], root.Content[i+1]))
			}
		}
	}
}

// tokenAsComment matches the name of a secret and a comment that is probably its value.
var tokenAsComment = regexp.MustCompile(`(?i)token\S* #\S{16,}`)

// yamlMember takes values as they are written, so that YAML's guesses of types do not change them.
func yamlMember(name, value *yaml.Node) member {
	m := member{name: name.Value, line: name.Line, ok: true}
	items := []*yaml.Node{value}
	if value.Kind == yaml.SequenceNode {
		items = value.Content
	}
	for _, item := range items {
		if item.Kind == yaml.AliasNode {
			item = item.Alias
		}
		// Unquoted text that begins with ! or & is a tag or an anchor, and would be read as no value.
		lost := !strings.HasPrefix(item.Tag, "!!") || item.Anchor != "" && item.Value == ""
		lost = lost || item.Value == "" && tokenAsComment.MatchString(name.Value+" "+name.LineComment+item.LineComment)
		m.ok = m.ok && item.Kind == yaml.ScalarNode && !lost
		if item.Tag != "!!null" {
			m.items = append(m.items, item.Value)
		}
	}
	return m
}
