package diagnosis

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"pipelinedht/cmd/internal/english"
	"pipelinedht/cmd/internal/status"
	"pipelinedht/partition"
)

// settingPhrases complete the sentence "nodes differ in ...".
var settingPhrases = map[status.Setting]string{
	status.SettingNodeAuth:       "whether other nodes must authenticate (--secret-file, --node-certs, --plain-nodes)",
	status.SettingSecret:         "their cluster secrets, or in which secret comes first",
	status.SettingNodeCA:         "the CAs that they accept for nodes (ca.crt in --node-certs)",
	status.SettingNodeCertIssuer: "the CA that signed their node certificate (tls.crt in --node-certs)",
	status.SettingClusterLabel:   "--cluster-label",
	status.SettingTokenAuth:      "whether they have a tokens file (--tokens)",
	status.SettingTokens:         "the tokens or permissions in their tokens file (--tokens)",
	status.SettingTLS:            "whether clients can or must use TLS (--tls-cert, --plain)",
	status.SettingTLSCA:          "the CAs that they accept for client certificates (--tls-ca)",
	status.SettingTLSCertIssuer:  "the CA chain of their TLS certificate (--tls-cert)",
	status.SettingTLSCertAddress: "whether their TLS certificate (--tls-cert) covers their own address",
	status.SettingMaxValue:       "--max-value",
	status.SettingAllowOrigin:    "--allow-origin",
	status.SettingBrowserHost:    "--browser-host",
	status.SettingAccessLog:      "--access-log",
	status.SettingRetireOnLeave:  "--retire-on-leave",
}

// CompareSettings groups the peers by their value of each setting that any of them reports. The result is sorted by
// name at every level.
func CompareSettings(peers []partition.Peer, reports map[partition.NodeID]*status.NodeReport) (all []status.SettingGroups) {
	namesByValue := make(map[status.Setting]map[string][]string)
	for _, p := range peers {
		if reports[p.ID] == nil {
			continue
		}
		for setting, value := range reports[p.ID].Settings {
			if namesByValue[setting] == nil {
				namesByValue[setting] = make(map[string][]string)
			}
			namesByValue[setting][value] = append(namesByValue[setting][value], p.Name)
		}
	}

	for _, setting := range slices.Sorted(maps.Keys(namesByValue)) {
		for _, names := range namesByValue[setting] {
			slices.Sort(names)
		}
		groups := slices.SortedFunc(maps.Values(namesByValue[setting]), slices.Compare)
		all = append(all, status.SettingGroups{Setting: setting, Groups: groups})
	}
	return all
}

// noteDifferingSettings adds a note for each setting that differs. Health is not affected, because nodes differ during
// every rolling change. The note blames no group, because the majority can be wrong.
func (s *evaluation) noteDifferingSettings(compared []status.SettingGroups) {
	for _, c := range compared {
		if !c.Differs() {
			continue
		}

		var groups []string
		for _, names := range c.Groups {
			groups = append(groups, english.List(names, func(name string) string { return name }))
		}
		phrase := cmp.Or(settingPhrases[c.Setting], string(c.Setting)) // a later release may compare more settings
		s.Notes = append(s.Notes, fmt.Sprintf("nodes differ in %s: %s", phrase, strings.Join(groups, " versus ")))
		s.DifferingSettings = append(s.DifferingSettings, c)
	}

	if len(s.DifferingSettings) > 0 { // give the advice only once
		s.Notes[len(s.Notes)-1] += "; that is normal during a rolling change, but a request that one node accepts can fail at another; " +
			`see "Settings that differ" in the manual`
	}
}

// dropSettings removes the settings from the nodes' reports, because clients must not see fingerprints.
func (s *evaluation) dropSettings() {
	for _, node := range s.Nodes {
		if node.Responsive {
			node.Settings = nil
		}
	}
}
