package released

import (
	"net/http"
	"net/http/httptest"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"testing"
)

// Metrics returns the types and the series that a handler of GET /metrics gives.
func Metrics(t *testing.T, h http.Handler) []string {
	t.Helper()
	w := httptest.NewRecorder()
	h.ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/metrics", nil))
	if w.Code != http.StatusOK {
		t.Fatalf("GET /metrics: %d %s", w.Code, w.Body)
	}
	return Series(w.Body.String())
}

// Series returns the types and the series in the text of a scrape, without their values.
func Series(scrape string) (all []string) {
	for line := range strings.Lines(scrape) {
		line = strings.ReplaceAll(strings.TrimSpace(line), runtime.Version(), "GOVERSION")
		if typ, is := strings.CutPrefix(line, "# TYPE "); is {
			all = append(all, typ)
		} else if !strings.HasPrefix(line, "#") {
			all = append(all, line[:strings.LastIndexByte(line, ' ')])
		}
	}
	return all
}

// FillFields sets every field below v, and gives lists and maps one element, so that no
// output is omitted.
func FillFields(v any) { fill(reflect.ValueOf(v).Elem()) }

func fill(v reflect.Value) {
	if !v.CanSet() {
		return
	}
	switch v.Kind() {
	case reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		fill(v.Elem())
	case reflect.Struct:
		for i := range v.NumField() {
			fill(v.Field(i))
		}
	case reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 1, 1))
		fill(v.Index(0))
	case reflect.Map:
		key, value := reflect.New(v.Type().Key()).Elem(), reflect.New(v.Type().Elem()).Elem()
		fill(key)
		fill(value)
		v.Set(reflect.MakeMap(v.Type()))
		v.SetMapIndex(key, value)
	case reflect.String:
		v.SetString("x")
	case reflect.Bool:
		v.SetBool(true)
	case reflect.Int, reflect.Int8, reflect.Int16, reflect.Int32, reflect.Int64:
		v.SetInt(1)
	case reflect.Uint, reflect.Uint8, reflect.Uint16, reflect.Uint32, reflect.Uint64:
		v.SetUint(1)
	case reflect.Float32, reflect.Float64:
		v.SetFloat(1)
	}
}

// CheckRoutes fails t for each listed route that h does not serve. It runs no handler: it
// uses a wrong method, and reads the allowed ones from the answer.
func CheckRoutes(t *testing.T, list string, h http.Handler) {
	t.Helper()
	for _, route := range Lines(t, list) {
		method, path, _ := strings.Cut(route, " ")
		w := httptest.NewRecorder()
		h.ServeHTTP(w, httptest.NewRequest("NONE", path, nil))
		if methods := strings.Split(w.Header().Get("Allow"), ", "); !slices.Contains(methods, method) {
			t.Errorf("%s is not served any more; the path has %q", route, methods)
		}
	}
}
