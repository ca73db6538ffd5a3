// Package verdict decides whether the requests of a coordinator work, and says what to do if not. The console,
// the command "status", the health page and the metric coordinator_verdict all show the result of Judge.
//
// Some faults, such as a read-only Postgres or an expired certificate, show only at the next write or connection. To
// find them early, a coordinator regularly writes to its databases and opens new connections.
//
// "All is well" means that tenants with three replicas survive the restart of any one process.
// In a cluster with several hosts or zones, they also survive the loss of any one host or zone.
//
// The price is that those test writes and connections run even in an idle cluster. They visit three storage nodes every
// 10 s, so a node that refuses new connections is noticed after up to 41 s among 12 nodes, and 6 minutes among 100.
package verdict

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/internal/human"
	"github.com/pairdb/coordinator/ops/internal/telemetry/health"
)

// Severity says how much is wrong. The numbers appear in JSON and in the metric.
type Severity int

// Degraded means that something needs attention. Failing means that ordinary requests fail.
const (
	OK Severity = iota
	Degraded
	Failing
)

func (s Severity) String() string { return [...]string{"ok", "degraded", "failing"}[s] }

// Finding is one thing that an operator should know, in plain sentences.
type Finding struct {
	Severity Severity `json:"severity"`
	What     string   `json:"what"`  // What says what is wrong.
	Means    string   `json:"means"` // Means states the consequence for reads and writes.
	Do       string   `json:"do"`    // Do is the remedy, if any. Commands are between backquotes.
}

// Verdict is a diagnosis of the cluster's health: what is wrong, how badly, and what to do.
type Verdict struct {
	State    string    `json:"state"`    // State is the name of the highest Severity among the Findings.
	Findings []Finding `json:"findings"` // Findings begins with the most severe finding, and is never empty.
}

// Severity returns the highest severity of the findings.
func (v Verdict) Severity() Severity { return v.Findings[0].Severity }

// Facts are the observations of the process and the cluster from which Judge diagnoses the cluster's health.
type Facts struct {
	Ready        bool
	Reason       string // Reason says why the process is not ready.
	Dependencies []health.Dependency
	Products     map[string]string // Products names the product behind each dependency, such as Redis.
	Insecure     bool
	Running      bool // Running is set once the engine has started. Only then are Status and Outages valid.
	Status       coord.Status
	Outages      []coord.Outage
	Failed       uint64 // Failed counts the requests that failed within the last failureWindow.
	Factors      []int  // Factors are the replication factors of the tenants.
	Now          time.Time
	Files        Files
	Probes       []Probe
	FullQuotas   FullQuotas
	ZoneRisks    []Risk
	HostRisks    []Risk
	Outsiders    []Outsider
	Overdue      map[string][]string    // Overdue has, by coordinator, the nodes that have waited for it in vain.
	Postponed    []coord.MigrationState // Postponed are the pending migrations that wait for space or transactions.
}

// Store returns the display name of a store that the process depends on, such as "Redis (idempotency store)".
func (f *Facts) Store(d health.Dependency) string {
	if product := f.Products[d.Name]; product != "" {
		return fmt.Sprintf("%s (%s store)", product, d.Name)
	}
	return "the " + d.Name + " store"
}

func (f *Facts) starting() bool { return strings.HasPrefix(f.Reason, "starting") }

func (f *Facts) dormant() bool { return strings.HasPrefix(f.Reason, "dormant") }

// allKeysWork returns the sentence that keys can be read and written, with an exception, unless the cluster is dormant.
func (f *Facts) allKeysWork(except string) string {
	if f.dormant() {
		return "The cluster serves no keys yet."
	}
	return "All keys can be read and written" + except + "."
}

// Trouble says how a dependency that is down fails: "rejects the credentials", "refuses writes",
// "refuses access", "cannot be used" or "does not respond".
func Trouble(d health.Dependency) string {
	mentions := func(texts ...string) bool {
		return slices.ContainsFunc(texts, func(text string) bool { return strings.Contains(d.Error, text) })
	}
	// These are the codes of Postgres (class 28, invalid authorization) and of Redis.
	if mentions("(SQLSTATE 28", "WRONGPASS", "NOAUTH") {
		return "rejects the credentials"
	}
	if errors.Is(d.Cause, coord.ErrWritesRefused) || mentions("read only connection") {
		return "refuses writes"
	}
	// The database is missing or closed, a privilege is missing, or there are too many connections.
	if mentions("SQLSTATE 3D", "SQLSTATE 55000", "SQLSTATE 42501", "SQLSTATE 53300", "NOPERM", "number of clients") {
		return "refuses access"
	}
	if errors.Is(d.Cause, coord.ErrUnusable) || mentions("tls: ") {
		return "cannot be used"
	}
	return "does not respond"
}

// judgement is a diagnosis in progress: the observed state of the cluster, and the problems found so far.
type judgement struct {
	*Facts
	findings []Finding
}

// add records a problem for operators. Invalid UTF-8 from error texts is replaced, because protobuf and HTML need text.
func (j *judgement) add(s Severity, what, means string, r Remedy, details ...any) {
	do := r.with(details...)
	j.findings = append(j.findings, Finding{
		s, what, strings.ToValidUTF8(means, "\uFFFD"), strings.ToValidUTF8(do, "\uFFFD"),
	})
}

func (j *judgement) failing() bool {
	return slices.ContainsFunc(j.findings, func(f Finding) bool { return f.Severity == Failing })
}

// Judge diagnoses the cluster's health from observations, without I/O. A good verdict begins with "All is well."
func Judge(f Facts) Verdict {
	j := judgement{Facts: &f}
	j.judgeProcess()
	if f.Running {
		j.judgeCatalog()
		j.judgeTenantIDs()
	}
	if f.Running && !f.starting() { // A starting coordinator has yet to register the nodes, and to connect to them.
		j.judgeNodes()
		j.judgeOutages()
		j.judgeOutsiders()
		j.judgeOverdue()
		j.judgeZones()
		j.judgeHosts()
		j.judgeLosses()
		j.judgeClocks()
		j.judgeQuotas()
	}
	j.judgeFiles()
	j.judgeProviders()
	j.judgeConnections()
	if f.Insecure {
		j.add(Degraded, "This coordinator is open to everybody.",
			"Anyone who can reach its ports can read and change all data.",
			Secure)
	}
	if f.Failed > 0 && !j.failing() {
		j.add(Degraded, fmt.Sprintf("%s failed in the last %.0f seconds.",
			human.Count(int64(f.Failed), "request"), failureWindow.Seconds()),
			"Other requests work.", ReadLog)
	}
	j.judgeGroups()
	j.judgeIndexes()
	if !slices.ContainsFunc(j.findings, func(f Finding) bool { return f.Severity != OK }) {
		n := len(f.Status.Nodes)
		means := fmt.Sprintf("%s %s up. All keys can be read and written.",
			human.Count(int64(n), "storage node"), choose(n, "is", "are"))
		j.findings = slices.Insert(j.findings, 0, Finding{What: "All is well.", Means: means})
	}
	slices.SortStableFunc(j.findings, func(a, b Finding) int { return int(b.Severity - a.Severity) })
	return Verdict{j.findings[0].Severity.String(), j.findings}
}

const onlyKnownTenants = "Tenants and nodes cannot be changed, and tenants that this coordinator has not seen yet " +
	"may be rejected."

// judgeProcess reports a process that is not ready, and stores that do not work.
func (j *judgement) judgeProcess() {
	switch {
	case strings.HasPrefix(j.Reason, "draining"):
		j.add(Degraded, "This coordinator is shutting down.",
			"It finishes its requests and rejects new ones. Other coordinators are not affected.", NoRemedy)
		return
	case strings.HasPrefix(j.Reason, "isolated"):
		j.add(Failing, "This coordinator is cut off from most storage nodes.",
			"Its requests fail, and it is not ready. Other coordinators reach the nodes.",
			CheckNetwork)
	case j.dormant():
		j.add(Failing, "The cluster has the data of an earlier release.",
			"It serves no keys until its upgrade is finished.", FinishUpgrade)
	}
	starting := j.starting()
	for _, d := range j.Dependencies {
		what := j.Store(d) + " " + Trouble(d) + "."
		product := cmp.Or(j.Products[d.Name], "it")
		reason := d.Error
		switch {
		case d.State == "up":
		case starting && !strings.HasPrefix(j.Reason, "starting: cannot"):
			// No attempt to open the store has failed yet.
		case starting:
			if strings.Contains(j.Reason, "storage nodes") && !j.Running {
				reason += ". A majority of the storage nodes would be enough, but does not respond either."
			}
			j.add(Failing, "This coordinator cannot start, because "+what, "It rejects all requests until then.",
				CheckStore, product, reason)
			return
		case d.Name == "idempotency" && coord.ClusterVersionOf(j.Status.Epoch) >= coord.ClusterVersion9:
			j.add(Degraded, what, "Writes with an idempotency key can fail at the consistency level one, "+
				"or within one ttl of an upgrade. All other requests work.",
				CheckStore, product, reason)
		case d.Name == "idempotency":
			j.add(Failing, what, "Writes with an idempotency key are rejected. All other requests work.",
				CheckStore, product, reason)
		default:
			j.add(Degraded, what,
				j.allKeysWork("")+" Tenants and nodes cannot be changed, and rebuilds and migrations wait.",
				CheckStore, product, reason)
		}
	}
	if starting {
		j.add(Degraded, "This coordinator is starting.", "It rejects all requests until then.",
			AwaitStart, strings.TrimPrefix(j.Reason, "starting: "))
	}
}

// judgeCatalog reports a metadata store whose topology and tenant records are lost or contradict the
// storage nodes' copy.
func (j *judgement) judgeCatalog() {
	s := &j.Status
	if s.MetadataLost {
		var addresses []string
		for i := range s.Nodes {
			if s.Nodes[i].Foreign {
				addresses = append(addresses, s.Nodes[i].Address())
			}
		}
		j.add(Failing, "The metadata store is lost, or belongs to another cluster.",
			"No key can be read or written. The storage nodes keep their data.",
			Recover, addresses)
	}
	if err := s.Catalog.Diverged; err != nil {
		j.add(Failing, "The metadata store contradicts the storage nodes.", onlyKnownTenants, ChooseRing, err)
	}
	if err := s.Catalog.Fenced; err != nil {
		j.add(Degraded, "This coordinator does not use its metadata store.",
			"Keys do not need it, but this coordinator neither changes tenants and nodes "+
				"nor runs rebuilds and migrations.",
			ChooseStore, err)
	}
	if err := s.NodeIDTaken; err != nil {
		j.add(Degraded, "Another process has the id of this coordinator.",
			"Requests work, but this coordinator is not listed, so an upgrade overlooks it.", StopTwin, err)
	}
	if err := s.IdempotencyRejection; err != nil {
		j.add(Failing, "This coordinator cannot use the cluster's idempotency store.",
			"Writes with an idempotency key are rejected. All other requests work.",
			SwitchIdempotency, err)
	}
	for _, keyspace := range s.Catalog.Unrecorded {
		id := coord.TenantOfKeyspace(keyspace)
		j.add(Degraded, fmt.Sprintf("Storage nodes hold keys of the unknown tenant %q.",
			id), "The keys are kept, but cannot be read.",
			CreateTenant, id)
	}
}

// judgeTenantIDs reports the tenants to which an earlier release has given a reserved id.
func (j *judgement) judgeTenantIDs() {
	for _, id := range j.Status.Catalog.Reserved {
		means := "HTTP clients cannot address it, because the id has another meaning in a URL."
		if id == coord.AllTenants {
			means = "A token for it opens all tenants, even after its deletion, until you revoke the token's subject."
		}
		j.add(Degraded, fmt.Sprintf("The tenant %q has a reserved id.", id), means, RenameTenant, id, id, id)
	}
}

// enumerate joins the first names with commas, and counts the rest.
func enumerate(names []string) string {
	const most = 100
	if len(names) > most {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:most], ", "), len(names)-most)
	}
	return strings.Join(names, ", ")
}

// choose returns the singular form for n == 1, and otherwise the plural form.
func choose[N int | int64](n N, one, many string) string {
	if n == 1 {
		return one
	}
	return many
}
