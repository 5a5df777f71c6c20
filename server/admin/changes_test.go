package admin

import (
	"context"
	"testing"

	"ticketing.example/loop"
)

// These tests make changes through the dashboard's confirmation dialog, in a browser.

// The page's request waits until the script settles it, as with a slow node.
func TestChangeInFlightInABrowser(t *testing.T) {
	for name, c := range map[string]struct{ settle, want string }{
		"answer":  {`resolve(realFetch(...sent))`, `Freed a, held by .* \| `},
		"timeout": {`reject(new DOMException("", "TimeoutError"))`, ` \| No answer to the request to free a: it is not known .*`},
	} {
		t.Run(name, func(t *testing.T) {
			s := newServer(t, soundSource("a", "b"))
			wantReading(t, s, "/#a", `
			  const { promise, resolve, reject } = Promise.withResolvers();
			  let sent;
			  window.fetch = (...request) => {
			    if (request[1].method !== "POST") return realFetch(...request);
			    sent = [request[0], { ...request[1], signal: null }];
			    return promise;
			  };
			  (await shown("#one-free:not([hidden])")).click();
			  byId("ask-yes").click();
			  byId("ask-no").click();
			  note(byId("ask").open, seen("ask-progress"));
			  (await shown("#keys [value=b]")).click();
			  (await shown("#one-free:not([hidden])")).click();
			  `+c.settle+`;
			  await until(() => seen("notice-text") || seen("ask-error"));
			  note(seen("notice-text"), seen("ask-error"));`,
				`true \| Waiting for the answer to the request to free a…`, c.want)
		})
	}
}

func TestTokenOfAChangeIsForgottenInABrowser(t *testing.T) {
	for _, button := range []string{"ask-no", "ask-yes"} {
		t.Run(button, func(t *testing.T) {
			s := newServer(t, soundSource("a"))
			s.token, s.readToken, s.tokenForReads = []byte("admin"), []byte("read"), true
			wantReading(t, s, "/#a", `
			  await shown("#login:not([hidden])");
			  await until(() => document.title !== "Ticketing");
			  note(document.title, seen("login").includes("read token"));
			  byId("login-token").value = "read";
			  document.querySelector("#login button").click();
			  async function confirmFree() {
			    (await shown("#one-free:not([hidden])")).click();
			    byId("ask-yes").click();
			    await until(() => seen("ask-error") || !byId("ask").open);
			    note(seen("ask-token-label").trim());
			  }
			  await confirmFree();
			  byId("ask-token").value = "admin";
			  byId("`+button+`").click();
			  await until(() => !byId("ask").open);
			  await confirmFree();`,
				`sign in – Ticketing \| true`, `Admin token`, `Admin token`)
		})
	}
}

// unfreeingSource frees nothing, like a server whose key has an unknown holder and no waiter.
type unfreeingSource struct{ *fakeSource }

func (unfreeingSource) Free(context.Context, string, uint64) (bool, error) { return false, nil }

func TestFreeThatChangesNothingInABrowser(t *testing.T) {
	source := paused()
	source.locks = []loop.Lock{{Key: []byte("job"), Token: 9000}}
	wantReading(t, newServer(t, unfreeingSource{source}), "/#job", `
	  (await shown("#one-free:not([hidden])")).click();
	  byId("ask-yes").click();
	  await loaded("ask-error");
	  note(seen("ask-error"), seen("notice"));`,
		`Nothing was freed: no client waits for the key, .* \| `)
}
