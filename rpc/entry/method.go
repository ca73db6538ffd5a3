package entry

// The values of Method.Operation.
const (
	OperationRead   = "read"
	OperationWrite  = "write"
	OperationDelete = "delete"
	OperationAdmin  = "admin"
)

// Method is a kind of request. Metrics, logs, traces and the audit log use the same Name for all protocols.
type Method struct {
	Name      string
	Operation string // Operation says what the method does to keys, or is OperationAdmin for other methods.

	access    access
	readOnly  bool // readOnly selects ReadTimeout, and keeps permitted requests out of the audit log.
	deadlines bool // deadlines is set if the method's operations get their own deadlines, so its context needs no timeout.
	long      bool // A long request has no timeout, and ends when the coordinator shuts down.
}

// These methods are the kinds of requests for single keys.
var (
	WriteKey  = &Method{Name: "WriteKeyValue", Operation: OperationWrite, access: accessTenant, deadlines: true}
	DeleteKey = &Method{Name: "DeleteKeyValue", Operation: OperationDelete, access: accessTenant, deadlines: true}
	ReadKey   = &Method{Name: "ReadKeyValue", Operation: OperationRead, access: accessTenant, readOnly: true, deadlines: true}

	// WatchKeys lasts as long as the client wants.
	WatchKeys = &Method{Name: "WatchKeys", Operation: OperationRead, access: accessTenant, readOnly: true, long: true}

	IncrementKey = &Method{Name: "IncrementKeyValue", Operation: OperationWrite, access: accessTenant, deadlines: true}
)

// Transact is the method of all transactions, including read-only transactions.
var Transact = &Method{Name: "Transact", Operation: OperationWrite, access: accessTenant, deadlines: true}

// These methods are the kinds of batches. Each operation of a batch also counts as a request for a single key.
var (
	BatchWrite = &Method{Name: "BatchWrite", Operation: OperationWrite, access: accessTenant, deadlines: true}
	BatchRead  = &Method{Name: "BatchRead", Operation: OperationRead, access: accessTenant, readOnly: true, deadlines: true}
)

// FlushKeys deletes all keys of a tenant or of one database. The audit log records a flush.
var FlushKeys = &Method{Name: "FlushKeys", Operation: OperationDelete, access: accessTenant, long: true}

var methods = []*Method{
	WriteKey, DeleteKey, ReadKey, IncrementKey, Transact, FlushKeys,
	acquireLease,
	{Name: "ReleaseLease", Operation: OperationWrite, access: accessTenant, deadlines: true},
	{Name: "ListLeases", Operation: OperationRead, access: accessTenant, readOnly: true},
	{Name: "GetLease", Operation: OperationRead, access: accessTenant, readOnly: true, deadlines: true},
	{Name: "WatchLease", Operation: OperationRead, access: accessTenant, readOnly: true, long: true},
	{Name: "Pipeline", access: accessEachTenant},
	BatchWrite, BatchRead,
	{Name: "ListKeys", Operation: OperationRead, access: accessTenant, readOnly: true},
	{Name: "ScanKeys", Operation: OperationRead, access: accessTenant, readOnly: true, long: true},
	WatchKeys,
	{Name: "Explain", Operation: OperationRead, access: accessAdmin, readOnly: true},

	{Name: "CreateTenant", Operation: OperationAdmin, access: accessAdmin},
	{Name: "UpdateReplicationFactor", Operation: OperationAdmin, access: accessAdmin},
	{Name: "GetTenant", Operation: OperationAdmin, access: accessTenantOrAdmin, readOnly: true},
	{Name: "ListTenants", Operation: OperationAdmin, access: accessAdmin, readOnly: true},
	{Name: "DeleteTenant", Operation: OperationAdmin, access: accessAdmin},
	{Name: "GetTenantLimits", Operation: OperationAdmin, access: accessAdmin, readOnly: true},
	{Name: "SetTenantLimits", Operation: OperationAdmin, access: accessAdmin},

	{Name: "AddStorageNode", Operation: OperationAdmin, access: accessJoin},
	{Name: "RemoveStorageNode", Operation: OperationAdmin, access: accessAdmin},
	{Name: "AcceptOlderDisks", Operation: OperationAdmin, access: accessAdmin},
	{Name: "RecoverMetadata", Operation: OperationAdmin, access: accessAdmin},
	{Name: "ListStorageNodes", Operation: OperationAdmin, access: accessAdmin, readOnly: true},
	{Name: "ApplyZones", Operation: OperationAdmin, access: accessAdmin},
	{Name: "PlanNodeChange", Operation: OperationAdmin, access: accessAdmin, readOnly: true},
	{Name: "GetMigrationStatus", Operation: OperationAdmin, access: accessAdmin, readOnly: true},
	{Name: "ListMigrations", Operation: OperationAdmin, access: accessAdmin, readOnly: true},
	{Name: "CancelMigration", Operation: OperationAdmin, access: accessAdmin},
	{Name: "RepairReplicas", Operation: OperationAdmin, access: accessAdmin, long: true},
	{Name: "BeginBackup", Operation: OperationAdmin, access: accessAdmin, readOnly: true},
	{Name: "EndBackup", Operation: OperationAdmin, access: accessAdmin, readOnly: true},
	{Name: "RecordBackup", Operation: OperationAdmin, access: accessAdmin},
	{Name: "ExportVersions", Operation: OperationAdmin, access: accessAdmin, long: true},
	importVersions,
	{Name: "GetStatus", Operation: OperationAdmin, access: accessAdmin, readOnly: true},
	{Name: "GetUpgradeStatus", Operation: OperationAdmin, access: accessAdmin, readOnly: true},
	{Name: "FinishUpgrade", Operation: OperationAdmin, access: accessAdmin},
	{Name: "SwitchIdempotencyStore", Operation: OperationAdmin, access: accessAdmin},
	{Name: "ListCoordinators", Operation: OperationAdmin, access: accessAdmin, readOnly: true},
}

var acquireLease = &Method{Name: "AcquireLease", Operation: OperationWrite, access: accessTenant, deadlines: true}

var importVersions = &Method{Name: "ImportVersions", Operation: OperationAdmin, access: accessAdmin}

// MethodNamed returns the method with a name, or nil. A request without a Method has no access rule and cannot be served.
func MethodNamed(name string) *Method {
	for _, m := range methods {
		if m.Name == name {
			return m
		}
	}
	return nil
}

// PerOperation reports whether each operation in a stream for m needs a separate access check.
func (m *Method) PerOperation() bool { return m.access == accessEachTenant }

// ReadOnly reports whether requests for m change nothing.
func (m *Method) ReadOnly() bool { return m.readOnly }

// changesKeys reports whether m writes keys, so that a failure must say whether the request may have taken effect.
func (m *Method) changesKeys() bool {
	return m.Operation == OperationWrite || m.Operation == OperationDelete
}
