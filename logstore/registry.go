package logstore

import (
	"errors"
	"fmt"
	"slices"
	"strings"
)

// ErrUnknownKind is wrapped by *UnknownKindError.
var ErrUnknownKind = errors.New("no such kind of store")

// UnknownKindError lists the known kinds. It wraps ErrUnknownKind.
type UnknownKindError struct {
	Name  string
	Known []string
}

func (e *UnknownKindError) Error() string {
	return fmt.Sprintf("%v: %q; known kinds are %s", ErrUnknownKind, e.Name, strings.Join(e.Known, ", "))
}

// Unwrap returns ErrUnknownKind.
func (e *UnknownKindError) Unwrap() error { return ErrUnknownKind }

// Kind is a kind of store that can be opened by name. Package migrate has those of this project.
type Kind struct {
	// Name is the part before the colon in KIND:PATH: lowercase letters and digits.
	Name string

	// Summary is a description in one line.
	Summary string

	// Matches reports whether path looks like a store of this kind. It reads little
	// and changes nothing. nil: the kind keeps nothing on disk.
	Matches func(path string) bool

	// Looks is an earlier name. NewRegistry gives both fields the same value.
	//
	// Deprecated: Use Matches.
	Looks func(path string) bool

	// Open opens the store at path and creates it if it does not exist.
	Open func(path string) (Store, error)

	// OpenFast is like Open, but writes are durable only after Close. It is for
	// copies that are discarded after a crash. nil: use Open.
	OpenFast func(path string) (Store, error)

	// OpenSource opens the store at path read-only and locks out writers until
	// it is closed. nil: the kind keeps nothing on disk.
	OpenSource func(path string) (Source, error)

	// Program returns the Go code that opens a store of this kind at path, to paste
	// into a program.
	Program func(path string) string
}

// Registry is an immutable set of kinds.
type Registry struct{ kinds []Kind }

// NewRegistry returns a registry of kinds. It panics if two kinds share a name, or
// if one lacks a name or an Open function.
func NewRegistry(kinds ...Kind) *Registry {
	kinds = slices.Clone(kinds)
	for i, k := range kinds {
		if k.Matches == nil {
			kinds[i].Matches = k.Looks
		}
		kinds[i].Looks = kinds[i].Matches
		if k.Name == "" || k.Open == nil {
			panic(fmt.Sprintf("logstore: kind %q has no name or cannot be opened", k.Name))
		}
		if slices.ContainsFunc(kinds[:i], func(o Kind) bool { return o.Name == k.Name }) {
			panic(fmt.Sprintf("logstore: two kinds are named %q", k.Name))
		}
	}
	return &Registry{kinds: kinds}
}

// Names returns the names of the kinds in the order given to NewRegistry.
func (r *Registry) Names() []string {
	var names []string
	for _, k := range r.kinds {
		names = append(names, k.Name)
	}
	return names
}

// Kind returns the kind with that name, or an *UnknownKindError.
func (r *Registry) Kind(name string) (Kind, error) {
	for _, k := range r.kinds {
		if k.Name == name {
			return k, nil
		}
	}
	return Kind{}, &UnknownKindError{Name: name, Known: r.Names()}
}

// Location is a parsed KIND:PATH.
type Location struct {
	Kind Kind
	Path string
}

func (l Location) String() string { return l.Kind.Name + ":" + l.Path }

// Parse parses KIND:PATH. PATH may contain colons.
func (r *Registry) Parse(text string) (Location, error) {
	name, path, ok := strings.Cut(text, ":")
	if !ok && len(r.kinds) > 0 {
		return Location{}, fmt.Errorf("%q: want KIND:PATH, such as %s:/var/lib/raft", text, r.kinds[0].Name)
	}
	k, err := r.Kind(name)
	if err != nil {
		return Location{}, err
	}
	if path == "" && k.Matches != nil {
		return Location{}, fmt.Errorf("%q: the path is missing", text)
	}
	return Location{Kind: k, Path: path}, nil
}

// Open opens the store at KIND:PATH and creates it if it does not exist.
func (r *Registry) Open(location string) (Store, error) {
	l, err := r.Parse(location)
	if err != nil {
		return nil, err
	}
	return l.Kind.Open(l.Path)
}

// Detect returns the kinds that path may be.
func (r *Registry) Detect(path string) []Kind {
	var found []Kind
	for _, k := range r.kinds {
		if k.Matches != nil && k.Matches(path) {
			found = append(found, k)
		}
	}
	return found
}
