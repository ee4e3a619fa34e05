package storage

import "testing"

// A reader that has missed the cache reads the engine, and a commit can overtake it before it fills the cache.
func TestRecordCacheRefusesFillThatACommitHasOvertaken(t *testing.T) {
	var cache recordCache
	key := []byte("k")
	_, _, miss := cache.get(key)
	cache.update(key, []byte("new"), true)
	miss.put(key, []byte("old"))
	got, _, miss := cache.get(key)
	if got != nil {
		t.Fatalf("after an overtaken fill: got %q, want a miss", got)
	}
	miss.put(key, []byte("new"))
	if got, _, _ := cache.get(key); string(got) != "new" {
		t.Errorf("after an undisturbed fill: got %q, want %q", got, "new")
	}
}
