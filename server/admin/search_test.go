package admin

import (
	"testing"

	"ticketing.example/internal/test/browser"
)

// Esc in a search box has a default action, which only a real key has.
func TestEscapeKeepsBoxURLAndListInStepInABrowser(t *testing.T) {
	url, _ := listen(t, newServer(t, soundSource("gpu", "other")))
	tab := browser.Open(t, url)
	const view = `[document.getElementById("search").value, location.search + location.hash, seen("#keys-about"), seen("#one-key")]`
	tab.Await(view, `^,,2,$`)
	for _, step := range []struct {
		keys []string
		want string
	}{
		{[]string{"/", "g", "p", "u", "Enter"}, `gpu,\?search=gpu#gpu,1 of 2,gpu`},
		{[]string{"/", "Escape"}, `,,2,`},
		{[]string{"g", "p", "u", "Enter"}, `gpu,\?search=gpu#gpu,1 of 2,gpu`},
		{[]string{"Escape"}, `gpu,\?search=gpu,1 of 2,`}, // outside the box, it only closes the key
		{[]string{"/", "Escape"}, `,,2,`},
	} {
		tab.Press(step.keys...)
		tab.Await(view, "^"+step.want+"$")
	}
}

func TestPanelPointsToTheMatchesInABrowser(t *testing.T) {
	source := soundSource("gpu", "a/1", "a/2", "a/3", "a/4", "a/5", "a/6")
	source.locks[0].Name = "web-7 train"
	wantReading(t, newServer(t, source), "", `
	  await shown("#keys button");
	  for (const text of ["GPU", "web-7", "web-7 train", "a/", "never", "a/1"]) {
	    byId("keys-about").textContent = "";
	    type(text);
	    await until(() => seen("keys-about").includes(" of "));
	    enter();
	    await loaded("one-holder");
	    note(seen("one-holder"), seen("one-matches"));
	    byId("one-close").click();
	  }
	  type("GPU");
	  enter();
	  (await shown("#one-matches:not([hidden]) [value=gpu]")).click();
	  await loaded("one-holder");
	  note(location.hash, seen("one-holder"), seen("one-matches"));`,
		`Nobody holds this key. \| But the search matches 1 held key, by key, holder or user: gpu`,
		`Nobody holds this key. \| But the search matches 1 held key.*: gpu`,
		`This text cannot be a key.* \| But the search matches 1 held key.*: gpu`,
		`Nobody holds this key. \| But the search matches 6 held keys.*: a/1, a/2, a/3, a/4, a/5, and more in the list below`,
		`Nobody holds this key. \| `,
		`Held by .* \| `,
		`#gpu \| Held by web-7 train.* \| `)
}

func TestPanelOfAnUnrelatedKeyHasNoMatchesInABrowser(t *testing.T) {
	wantReading(t, newServer(t, soundSource("gpu")), "?search=gp#other", `
	  await shown("#keys button");
	  await loaded("one-holder");
	  note(seen("one-holder"), seen("one-matches"));`,
		`Nobody holds this key. \| `)
}
