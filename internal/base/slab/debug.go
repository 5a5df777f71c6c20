package slab

import (
	"fmt"
	"reflect"
	"unsafe"
)

// This file has the checks that run only in builds with the tag "debug".

// mustBeLive panics if an index is not handed out.
func (s *Slab[T]) mustBeLive(i uint32) {
	if !s.Has(i) {
		panic(fmt.Sprintf("slab: index %d is not in use", i))
	}
}

// scribble overwrites a freed item with a poison pattern, so that a use after free fails visibly.
func scribble[T any](item *T) {
	b := unsafe.Slice((*byte)(unsafe.Pointer(item)), unsafe.Sizeof(*item))
	for i := range b {
		b[i] = 0xdb
	}
}

func mustHoldNoPointers[T any]() {
	if t := reflect.TypeFor[T](); holdsPointers(t) {
		panic(fmt.Sprintf("slab: %v holds pointers", t))
	}
}

func holdsPointers(t reflect.Type) bool {
	switch t.Kind() {
	case reflect.Array:
		return t.Len() > 0 && holdsPointers(t.Elem())
	case reflect.Struct:
		for f := range t.NumField() {
			if holdsPointers(t.Field(f).Type) {
				return true
			}
		}
		return false
	case reflect.Chan, reflect.Func, reflect.Interface, reflect.Map, reflect.Pointer,
		reflect.Slice, reflect.String, reflect.UnsafePointer:
		return true
	default:
		return false
	}
}
