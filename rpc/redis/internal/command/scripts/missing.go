package scripts

import (
	"strings"

	"github.com/pairdb/coordinator/rpc/redis/internal/resp"
)

// missingCommands are the commands of Redis 8.8 that a script may call there, and that PairDB does not have.
const missingCommands = `
 arcount ardel ardelrange arget argetrange argrep arinfo arinsert arlastitems arlen armget armset arnext arop arring
 arscan arseek arset asking bitcount bitfield bitfield_ro bitop bitpos blmove blmpop blpop brpop brpoplpush bzmpop
 bzpopmax bzpopmin cluster digest dump function geoadd geodist geohash geopos georadius georadius_ro georadiusbymember
 georadiusbymember_ro geosearch geosearchstore getbit hexpire hexpireat hexpiretime hgetex hotkeys hpersist hpexpire
 hpexpireat hpexpiretime hpttl hsetex httl lastsave latency lolwut memory migrate module object pfadd pfcount pfdebug
 pfmerge pfselftest publish pubsub restore restore-asking setbit slowlog sort sort_ro spublish swapdb trimslots vadd
 vcard vdim vemb vgetattr vinfo vismember vlinks vrandmember vrange vrem vsetattr vsim wait waitaof xack xackdel xadd
 xautoclaim xcfgset xclaim xdel xdelex xgroup xidmprecord xinfo xlen xnack xpending xrange xread xreadgroup xrevrange
 xsetid xtrim
`

// unknownCommand returns the reply to a script's command that is not in the table. A script may catch the error
// only if Redis fails too. A name with a dot belongs to a module, such as JSON.
func unknownCommand(name []byte) resp.Reply {
	word := " " + strings.ToLower(resp.Printable(name))
	if strings.Contains(word, ".") || strings.Contains(missingCommands, word+" ") ||
		strings.Contains(missingCommands, word+"\n") {
		return resp.MissingCommand(name)
	}
	return resp.Error("ERR Unknown Redis command called from script")
}
