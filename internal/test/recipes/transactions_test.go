package recipes

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"ticketing.example/internal/test/manual"
	"ticketing.example/internal/test/need"
	"ticketing.example/internal/test/servertest"
)

const (
	bankPoolSize = 4
	springTitle  = "Spring with JPA"
	springLeads  = "this process leads\n"
)

// depositService is an example of the manual inside its harness from testdata/deposits.
//
// Every request first runs a login query, and loads the account. Then POST /deposit/1 adds 1 as the example does, and
// GET /balance/1 takes no lock. POST /enclosed/1 deposits inside a transaction, if the example is to refuse that.
// The variable POOL_SIZE limits the connections. FENCE has the statements of fencing.md, of which the last returns a row.
// Django and SQLAlchemy send the example's plain reads to a stale replica, and Spring gives it a proxy of the account.
type depositService struct {
	harness               string
	page, title, language string
	build                 func(t *testing.T, dir string)
	run                   string // listens on $HOST and $PORT
	refusesEnclosed       bool
	elects                bool // it also runs the Spring example of leader-election.md
}

var depositServices = map[string]depositService{
	"Django": {
		harness: "django_bank.py", page: "frameworks.md", title: "Django", language: "python", build: installForPython,
		run: "env/bin/uvicorn --host=$HOST --port=$PORT --no-access-log django_bank:app", refusesEnclosed: true,
	},
	"SQLAlchemy": {
		harness: "fastapi_bank.py", page: "frameworks.md", title: "FastAPI", language: "python", build: installForPython,
		run: "env/bin/uvicorn --host=$HOST --port=$PORT --no-access-log fastapi_bank:app",
	},
	"Spring": {
		harness: "Bank.java", page: "transactions.md", title: springTitle, language: "java", build: buildSpring,
		run: `java -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -cp "classes:$(cat classpath)" bank.Bank \
			--server.address=$HOST --server.port=$PORT --spring.datasource.hikari.maximum-pool-size=$POOL_SIZE`,
		refusesEnclosed: true, elects: true,
	},
}

// The databases keep their default isolation, so the examples must be right under MariaDB's snapshots too.
func TestTransactions(t *testing.T) {
	t.Parallel()
	for name, service := range depositServices {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			s := servertest.Start(t, "MAX_HOLD=1h")
			service.write(t, dir)
			service.build(t, dir)
			for database, startDatabase := range map[string]func(*testing.T) []string{"MariaDB": bankOnMariaDB, "PostgreSQL": bankOnPostgres} {
				t.Run(database, func(t *testing.T) {
					service.check(t, s, dir, startDatabase(t))
				})
			}
		})
	}
}

// check runs two processes of the service. In an election, the second one initializes lazily, and succeeds the first.
func (d depositService) check(t *testing.T, s *servertest.Server, dir string, env []string) {
	env = append(env, "TICKETING_ADDR="+s.Client)
	banks := []bank{d.start(t, dir, env)}
	if d.elects {
		banks[0].job.AwaitStdout(0, springLeads)
		env = append(env, "SPRING_MAIN_LAZYINITIALIZATION=true")
	}
	banks = append(banks, d.start(t, dir, env))
	checkNoDepositIsLost(t, banks)
	if d.elects {
		checkSpringTerm(t, banks[0].job)
		banks[1].job.AwaitStdout(0, springLeads)
	}
	checkWaitersLeaveThePool(t, s, banks[1])
	checkStaleTokenFails(t, s, banks[1])
	if d.refusesEnclosed {
		banks[1].request(http.MethodPost, "/enclosed/1", http.StatusInternalServerError)
	}
	if d.elects {
		checkSpringTerm(t, banks[1].job)
		if s.Holds("scheduler") {
			t.Error("the leader has exited without releasing its key")
		}
	}
}

func checkNoDepositIsLost(t *testing.T, banks []bank) {
	const callerCount, depositsEach = 4, 25
	var callers sync.WaitGroup
	for i := range callerCount {
		callers.Go(func() {
			for range depositsEach {
				if !t.Failed() {
					banks[i%len(banks)].deposit()
				}
			}
		})
	}
	callers.Wait()
	if got, want := banks[0].balance(), callerCount*depositsEach; got != want {
		t.Errorf("balance %d after %d deposits", got, want)
	}
}

// checkWaitersLeaveThePool also makes a stale read certain, because all waiters have loaded the same balance.
func checkWaitersLeaveThePool(t *testing.T, s *servertest.Server, b bank) {
	before := b.balance()
	token := servertest.Run(t, 0, "acquire", "account-1", "--lease=250s", "--addr="+s.Client)
	var callers sync.WaitGroup
	defer callers.Wait()
	for range bankPoolSize {
		callers.Go(b.deposit)
	}
	s.AwaitMetric("ticketing_waiters", bankPoolSize)
	b.balance() // with a full pool, this request or a waiter times out
	servertest.Release(t, s, nil, "account-1", token)
	callers.Wait()
	if got := b.balance() - before; got != bankPoolSize {
		t.Errorf("%d waiters have added %d", bankPoolSize, got)
	}
}

// checkStaleTokenFails deposits into an account whose fence has seen a later holder.
func checkStaleTokenFails(t *testing.T, s *servertest.Server, b bank) {
	b.request(http.MethodPost, "/deposit/2", http.StatusInternalServerError)
	if got := b.request(http.MethodGet, "/balance/2", http.StatusOK); got != "0" {
		t.Errorf("balance %s after a deposit with a stale token", got)
	}
	token := servertest.Run(t, 0, "acquire", "account-2", "--wait=0", "--lease=250s", "--addr="+s.Client)
	servertest.Release(t, s, nil, "account-2", token)
}

// checkSpringTerm stops a leader. Its step must have run between the start and the stop of the other beans.
func checkSpringTerm(t *testing.T, leader *servertest.Job) {
	leader.Signal(syscall.SIGTERM)
	leader.AwaitExit()
	var got []string
	for line := range strings.SplitSeq(leader.Out.String(), "\n") {
		if entry, ok := strings.CutPrefix(line, "journal: "); ok {
			got = append(got, entry)
		}
	}
	if want := []string{"started", "step begins", "step ends", "stopped"}; !slices.Equal(got, want) {
		t.Errorf("the leader's journal is %q, want %q", got, want)
	}
}

// write puts the service's source into dir. Its example is the first block of the section.
func (d depositService) write(t *testing.T, dir string) {
	writeHarness(t, dir, "deposits/"+d.harness, manual.Blocks(t, "guide/"+d.page, d.title, d.language)[0])
	if d.elects {
		writeHarness(t, dir, "deposits/Election.java", section(t, "leader-election.md", "Spring", "java"))
	}
}

func (d depositService) start(t *testing.T, dir string, env []string) bank {
	addr := servertest.FreeAddr()
	host, port, _ := net.SplitHostPort(addr)
	cmd := exec.Command("sh", "-c", "exec "+d.run)
	cmd.Dir = dir
	cmd.Env = slices.Concat(os.Environ(), env, []string{"HOST=" + host, "PORT=" + port, fmt.Sprint("POOL_SIZE=", bankPoolSize)})
	job := servertest.StartJob(t, cmd)
	for { // without a deadline of its own, because Spring takes minutes to start on a loaded machine
		if conn, err := net.Dial("tcp", addr); err == nil {
			conn.Close()
			return bank{t, addr, job}
		}
		select {
		case <-job.Ended:
			t.Fatalf("the service has ended before it listened: %v", cmd.ProcessState)
		case <-time.After(100 * time.Millisecond):
		}
	}
}

func buildSpring(t *testing.T, dir string) {
	need.Tool(t, "mvn")
	need.Tool(t, "javac")
	clone, err := filepath.Abs("../../..")
	if err != nil {
		t.Fatal(err)
	}
	writeFile(t, dir+"/pom.xml", readTestdata(t, "deposits/pom.xml"))
	writeFile(t, dir+"/application.properties", section(t, "transactions.md", springTitle, "properties"))
	cmd := exec.Command("sh", "-ec", `
		MAVEN_OPTS="-XX:TieredStopAtLevel=1 $MAVEN_OPTS" mvn --batch-mode --quiet dependency:build-classpath checkstyle:check
		javac -J-XX:TieredStopAtLevel=1 -encoding UTF-8 -parameters -d classes -cp "$(cat classpath)" \
			-sourcepath "$CLONE/clients/java/client/src/main/java" Bank.java Election.java`)
	cmd.Dir, cmd.Env = dir, append(os.Environ(), "CLONE="+clone)
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
}

// bank is one process of a deposit service.
type bank struct {
	t    *testing.T
	addr string
	job  *servertest.Job
}

func (b bank) deposit() { b.request(http.MethodPost, "/deposit/1", http.StatusOK) }

func (b bank) balance() int {
	balance, err := strconv.Atoi(b.request(http.MethodGet, "/balance/1", http.StatusOK))
	if err != nil {
		b.t.Error(err)
	}
	return balance
}

// request returns the body of the response. Any goroutine may call it.
func (b bank) request(method, path string, status int) string {
	request, err := http.NewRequest(method, "http://"+b.addr+path, nil)
	if err != nil {
		b.t.Error(err)
		return ""
	}
	request.Close = true
	client := http.Client{Timeout: servertest.Timeout}
	response, err := client.Do(request)
	if err != nil {
		b.t.Error(err)
		return ""
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err != nil || response.StatusCode != status {
		b.t.Errorf("%s %s: %s (%v), want %d", method, path, response.Status, err, status)
	}
	return string(body)
}
