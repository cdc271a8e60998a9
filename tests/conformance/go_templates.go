// Renders templates with Go's text/template. The functions are thin wrappers of Go's library.
//
// Input: {"labels": {...}, "templates": [...]}. Output: a list with each result, or null for an error.
package main

import (
	"encoding/json"
	"net/url"
	"os"
	"regexp"
	"strings"
	"text/template"
	"time"
)

var functions = template.FuncMap{
	"Replace":   strings.Replace,
	"ToUpper":   strings.ToUpper,
	"Trim":      strings.Trim,
	"title":     strings.Title,
	"urldecode": url.QueryUnescape,
	"regexReplaceAll": func(regex, text, replacement string) string {
		return regexp.MustCompile(regex).ReplaceAllString(text, replacement)
	},
	"fromJson": func(text string) (value any) {
		_ = json.Unmarshal([]byte(text), &value)
		return value
	},
	"toDate": func(layout, text string) time.Time {
		parsed, _ := time.ParseInLocation(layout, text, time.UTC)
		return parsed
	},
	"__timestamp__": func() time.Time { return time.Unix(1700000047, 120034000).UTC() },
}

func render(text string, labels map[string]string) *string {
	var output strings.Builder
	parsed, err := template.New("").Option("missingkey=zero").Funcs(functions).Parse(text)
	if err != nil || parsed.Execute(&output, labels) != nil {
		return nil
	}
	result := output.String()
	return &result
}

func main() {
	var input struct {
		Labels    map[string]string
		Templates []string
	}
	if err := json.NewDecoder(os.Stdin).Decode(&input); err != nil {
		panic(err)
	}
	var results []*string
	for _, text := range input.Templates {
		results = append(results, render(text, input.Labels))
	}
	if err := json.NewEncoder(os.Stdout).Encode(results); err != nil {
		panic(err)
	}
}
