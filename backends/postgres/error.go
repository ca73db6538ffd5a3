package postgres

import (
	"context"
	"errors"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/puddle/v2"

	"github.com/pairdb/coordinator/backends/internal/sqlstore"
	"github.com/pairdb/coordinator/backends/secret"
)

func failed(ctx context.Context, doing string, err error) error {
	return sqlstore.Failed(ctx, doing, err, isLasting)
}

// Postgres classifies errors by the following SQLSTATE classes and codes.
const (
	classConnection       = "08"
	classUnsupported      = "0A"
	classData             = "22"
	classConstraint       = "23"
	classAuthorization    = "28"
	classCatalogName      = "3D"
	classSyntaxOrAccess   = "42"
	classLimit            = "54"
	classShutdown         = "57P"
	codeProtocolViolation = "08P01"
	codeReadOnly          = "25006"
	codeNoPrivilege       = "42501"
	codeNoTable           = "42P01"
)

// code returns the SQLSTATE of err, or "" if err does not come from the server.
func code(err error) string {
	var e *pgconn.PgError
	if !errors.As(err, &e) {
		return ""
	}
	return e.Code
}

func hasClass(err error, classes ...string) bool {
	state := code(err)
	for _, class := range classes {
		if strings.HasPrefix(state, class) {
			return true
		}
	}
	return false
}

// isRejected reports whether the server would reject every retry of the statement with the same error.
func isRejected(err error) bool {
	return hasClass(err, classUnsupported, classData, classConstraint, classSyntaxOrAccess, classLimit)
}

// isLasting is isRejected for an open store, which creates its tables again if the database has been replaced.
// A table that a migration's script lacks (the error then has a context in Where) will not appear.
// A refused connection or a missing privilege is an outage, because the statement is not at fault.
func isLasting(err error) bool {
	if errors.As(err, new(*pgconn.ConnectError)) || errors.Is(err, errDisconnected) || code(err) == codeNoPrivilege {
		return false
	}
	e, ok := errors.AsType[*pgconn.PgError](err)
	return ok && isRejected(err) && (e.Code != codeNoTable || e.Where != "")
}

// isMisdirected reports whether the server knows no such user, password or
// database, so that another attempt to connect will fail too.
func isMisdirected(err error) bool {
	return hasClass(err, classAuthorization, classCatalogName)
}

// isRefusal reports whether opening a store has failed for a reason that only an operator can remove.
func isRefusal(err error) bool {
	return isMisdirected(err) || isRejected(err) || errors.Is(err, secret.ErrFile) ||
		errors.Is(err, errUnsuitable) || errors.Is(err, sqlstore.ErrUnsupportedSchema)
}

// isAbsent reports whether connecting has failed, and another attempt to connect may succeed.
func isAbsent(err error) bool {
	return errors.As(err, new(*pgconn.ConnectError)) && !isMisdirected(err)
}

// isBroken reports whether an established connection broke, so that a new connection may work.
func isBroken(err error) bool {
	if err == nil || sqlstore.IsResponse(err) || noRows(err) || errors.As(err, new(*pgconn.ConnectError)) ||
		errors.Is(err, puddle.ErrClosedPool) || errors.Is(err, errDisconnected) ||
		errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled) {
		return false
	}
	return code(err) == "" || hasClass(err, classConnection, classShutdown, codeReadOnly)
}
