package storage

import "pipelinedht/partition"

// IndexBytes returns the disk space or memory that the key index uses, or 0 if there is no index.
func (s *Store) IndexBytes() int64 {
	x := s.index.Load()
	if x == nil {
		return 0
	}
	return s.engine.indexBytes(x)
}

func (e *memoryEngine) indexBytes(*keyIndex) int64 { return e.indexArena.ResidentBytes() }

func (d *diskEngine) indexBytes(x *keyIndex) int64 {
	bytes, _ := d.db.EstimateDiskUsage(x.bounds()) // if an sstable is corrupt, its readers report the error
	return int64(bytes)
}

const (
	// indexEntryOverhead is an upper bound on the size of an index entry without its key, in either engine.
	indexEntryOverhead = 32
	// keySampleSize is how many keys EstimateIndex reads to learn their length.
	keySampleSize = 1024
)

// EstimateIndex returns about how many bytes a key index for a generation would take without compression.
func (s *Store) EstimateIndex(g Generation) (int64, error) {
	replicas, err := s.catalogEntries(g, 0)
	if err != nil {
		return 0, err
	}

	var keys, sampled, sampledBytes int64
	for _, r := range replicas {
		count, _ := s.Usage(r.Slot)
		keys += count
		if count == 0 || sampled == keySampleSize {
			continue
		}

		// Ignore errors. The index build hits the same error, and reports it for the affected replica.
		_ = s.Keys(r.Slot, nil, func(key []byte, _ partition.Record) bool {
			sampled++
			sampledBytes += int64(len(key))
			return sampled < keySampleSize
		})
	}

	return keys * (sampledBytes/max(sampled, 1) + indexEntryOverhead), nil
}
