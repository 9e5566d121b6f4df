package fileutil

import (
	"cmp"
	"encoding/binary"
	"slices"
)

// acl is a POSIX access ACL, in the order of tags and IDs. nil: the file has none.
type acl []aclEntry

// aclEntry has the layout of an entry in the extended attribute of Linux.
type aclEntry struct {
	Tag, Perm uint16
	ID        uint32
}

// The tags of entries.
const (
	aclOwner       = 0x01
	aclUser        = 0x02
	aclOwningGroup = 0x04
	aclGroup       = 0x08
)

// aclHead is the version with which the attribute begins.
const aclHead = "\x02\x00\x00\x00"

func decodeACL(attr []byte) (acl, error) {
	attr = attr[min(len(aclHead), len(attr)):]
	list := make(acl, len(attr)/binary.Size(aclEntry{}))
	if len(list) == 0 {
		return nil, nil
	}
	_, err := binary.Decode(attr, binary.LittleEndian, []aclEntry(list))
	return list, err
}

func (l acl) encode() ([]byte, error) {
	return binary.Append([]byte(aclHead), binary.LittleEndian, []aclEntry(l))
}

// withFormerOwner returns the ACL for a file of another owner, in which uid keeps the owner's permissions.
func (l acl) withFormerOwner(uid int) acl {
	return l.with(aclEntry{aclUser, l.perm(aclOwner), uint32(uid)}) //nolint:gosec // IDs have 32 bits
}

// withFormerGroup returns the ACL for a file of another group, which gets nothing. gid keeps its permissions.
func (l acl) withFormerGroup(gid int) acl {
	l = l.with(aclEntry{aclGroup, l.perm(aclOwningGroup), uint32(gid)}) //nolint:gosec // IDs have 32 bits
	for i := range l {
		if l[i].Tag == aclOwningGroup {
			l[i].Perm = 0
		}
	}
	return l
}

func (l acl) perm(tag uint16) uint16 {
	for _, e := range l {
		if e.Tag == tag {
			return e.Perm
		}
	}
	return 0
}

// with returns a copy that also grants e.
func (l acl) with(e aclEntry) acl {
	l = slices.Clone(l)
	at, found := slices.BinarySearchFunc(l, e, func(a, b aclEntry) int {
		return cmp.Or(cmp.Compare(a.Tag, b.Tag), cmp.Compare(a.ID, b.ID))
	})
	if !found {
		return slices.Insert(l, at, e)
	}
	l[at].Perm |= e.Perm
	return l
}
