package diagnosis

import (
	"pipelinedht/cmd/internal/english"
	"pipelinedht/cmd/internal/remedy"
	"pipelinedht/cmd/internal/shell"
	"pipelinedht/partition"
)

// importSummary says what does not work until a joiner has imported its keys. Only the joiner knows which keys those are, so
// the cluster cannot call any key missing.
const importSummary = "listings, backups and requests for missing keys wait or fail"

// LacksAll reports whether a recovered cluster still waits for every partition, as after an offline recovery. r may be nil.
func LacksAll(r *partition.Recovery) bool { return r.IsWaiting() && len(r.Lacking) == r.Partitions }

// DescribeLacking says which partitions a recovered cluster still waits for, and how to end the wait.
func DescribeLacking(r *partition.Recovery) remedy.Advice {
	return remedy.Advisef("this cluster was recovered, and no survivor has brought an in-sync replica of %s; %s; "+
		"only if there is no other survivor, accept that those keys are missing or stale: %s",
		english.Count(len(r.Lacking), "partition", "partitions"),
		remedy.JoinSurvivors.As("recover the other survivors, and join them to this cluster"), remedy.AcceptLoss.Command())
}

// reportIncomplete says why the cluster refuses keys that a survivor or a joiner may still bring.
func (s *evaluation) reportIncomplete(m *partition.Map) {
	if s.split.NextJoin.Text != "" { // a survivor is running, so do not offer to accept the loss
		s.addReason("%s", s.split.NextJoin)
	} else if s.awaitsSurvivors {
		s.addReason("%s", DescribeLacking(m.Recovery))
	}
	importer, found := m.AwaitedImporter(0)
	if !found {
		return
	}

	name := importer.Name
	giveUp := remedy.GiveUpImport.As("to give up its remaining keys instead, stop it, and run: dht forget "+shell.Operand(name), name)
	if !m.IsDown(importer.ID) && s.countFull(m) > 0 {
		s.addReason("%s has joined, but its import waits for space, and until it ends, %s; %s; %s",
			name, importSummary, s.fullRemedy(s.Nodes), giveUp)
		return
	}
	s.addReason("%s has joined, and until it has imported its keys, %s; keep it running, or %s; %s",
		name, importSummary, remedy.Start.As("start it again", name), giveUp)
}
