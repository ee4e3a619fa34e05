package capacity

import (
	"log/slog"
	"strings"
	"testing"

	"pipelinedht/cmd/internal/status"
)

func TestWarningIsLoggedWhenRepairReserveExceedsHalfOfDisk(t *testing.T) {
	log := new(strings.Builder)
	space := &Manager{configuredReserve: 501, log: slog.New(slog.NewTextHandler(log, nil))}
	disk := &status.Disk{Total: 1000}
	space.warnIfReserveCapped(&status.Disk{Total: 1002})
	space.warnIfReserveCapped(disk)
	if got := log.String(); strings.Count(got, "--repair-reserve") != 1 || !strings.Contains(got, "repair_reserve=500 wanted=501") {
		t.Errorf("the log has %q, want one warning", got)
	}
}
